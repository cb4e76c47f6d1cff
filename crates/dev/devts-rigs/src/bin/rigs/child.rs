//! What the instances of all rigs share. They run in the processes of a [`Fleet`](devts_harness::Fleet).

use async_channel::Receiver;
use devts::{Cluster, Process, Result};
use devts_examples::say;
use std::time::Duration;

/// The second argument, which makes a rig run as one of its own instances.
pub(crate) const FLAG: &str = "--instance";

/// Runs an instance with the settings in its variables.
pub(crate) fn run(instance: impl AsyncFnOnce(Process) -> Result) -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info,tracing::span=off"));
    devts::block_on(async { instance(Process::from_env()?).await })
}

/// Returns a name that is unique among all processes of the fleet.
pub(crate) fn name() -> String {
    std::env::var("FLEET_NAME").expect("a fleet has started this process")
}

/// Returns the lines of stdin. The channel closes when stdin does.
pub(crate) fn lines() -> Receiver<String> {
    let (sender, receiver) = async_channel::bounded(1);
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .map_while(std::io::Result::ok)
            .try_for_each(|line| sender.send_blocking(line))
    });
    receiver
}

/// Responds to each [call](devts_harness::Fleet::call) until stdin closes. `execute` gets its words.
pub(crate) async fn serve(mut execute: impl AsyncFnMut(&[&str]) -> Result<String>) {
    let commands = lines();
    while let Ok(command) = commands.recv().await {
        match execute(&Vec::from_iter(command.split_whitespace())).await {
            Ok(response) => say(format_args!("ok {response}")),
            Err(error) => say(format!("error {error:?}").replace('\n', " ")),
        }
    }
}

/// Keeps writing the ids `KIND/NAME/NUMBER`, and prints `wrote ID` for each acknowledged one.
///
/// A write may fail, because the machine is too busy or another instance is being replaced.
pub(crate) async fn keep_writing<T>(
    clock: &Cluster,
    pause: Duration,
    kind: &str,
    write: impl AsyncFn(String) -> Result<T>,
) {
    for number in 0..u64::MAX {
        let id = format!("{kind}/{}/{number}", name());
        match write(id.clone()).await {
            Ok(_) => say(format_args!("wrote {id}")),
            Err(error) => log::info!("cannot write {id}: {error}"),
        }
        clock.sleep(pause).await;
    }
}
