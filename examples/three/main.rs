//! `three [PORT]`: runs three instances of a web service as local processes. They serve HTTP on three
//! consecutive ports, starting at `PORT` (8080 by default).
//!
//! ```sh
//! cargo run --example three
//! ```
//!
//! Open two of the pages and send some messages. Then stop the instance that serves your page or runs the
//! scheduled job: it restarts after ten seconds. Ctrl-c stops all instances.

mod service;

use devts::{Error, Result};
use devts_examples::say;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use std::env;
use std::fs;
use std::io::{self, sink, stdin};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("warn"));
    let arguments: Vec<String> = env::args().skip(1).collect();
    let port = arguments.first().map_or(Ok(8080), |port| port.parse());
    let port = port.map_err(|_| Error::msg("the argument must be the first of three HTTP ports"))?;
    devts::block_on(async {
        let stop = devts::ctrl_c().shared();
        if let [_, instance, directory] = &arguments[..] {
            return service::run(instance.parse()?, port, directory.into(), stop_or_parent_exit(stop)).await;
        }
        let directory = env::temp_dir().join(format!("devts-three-{}", std::process::id()));
        let instances = (0..3)
            .map(|instance| supervise(instance, port, directory.join(instance.to_string()), stop.clone()));
        (port..port + 3).for_each(|port| say(format_args!("open http://127.0.0.1:{port}")));
        let exited = try_join_all(instances).await;
        fs::remove_dir_all(directory)?;
        exited.map(drop)
    })
}

/// Runs one instance as a child process, and restarts it whenever it exits.
async fn supervise(
    instance: u16,
    port: u16,
    directory: impl AsRef<Path>,
    stop: impl Future<Output = ()> + Clone,
) -> Result {
    loop {
        let mut command = Command::new(env::current_exe()?);
        command.args([port.to_string(), instance.to_string()]).arg(directory.as_ref()).stdin(Stdio::piped());
        let mut process = command.spawn()?;
        let input = process.stdin.take();
        let mut exited = spawn_blocking(move || process.wait());
        tokio::select! {
            _ = &mut exited => say(format_args!("instance {} exited, restarting in ten seconds", instance + 1)),
            () = stop.clone() => {
                drop(input);
                exited.await??;
                return Ok(());
            }
        }
        tokio::select! {
            () = sleep(Duration::from_secs(10)) => {}
            () = stop.clone() => return Ok(()),
        }
    }
}

/// Completes when `stop` does or when stdin is closed, which also happens if the parent process dies.
async fn stop_or_parent_exit(stop: impl Future<Output = ()>) {
    let (sender, exited) = oneshot::channel::<()>();
    thread::spawn(move || {
        let _ = io::copy(&mut stdin().lock(), &mut sink());
        drop(sender);
    });
    tokio::select! { () = stop => {}, _ = exited => {} }
}
