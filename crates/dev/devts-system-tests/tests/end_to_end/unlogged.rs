//! Tests that a program without a logger still shows why its node has failed.

use devts::{Process, Result};
use devts_harness::{Directory, run};
use std::process::Command;

/// Selects what the child process does after its node has failed.
const ROLE: &str = "UNLOGGED_ROLE";
const CAUSE: &str = "the device was unplugged";

struct Sensor;

#[devts::node("sensor")]
impl devts::Node for Sensor {}

async fn fail(has_server: bool) -> Result {
    let process = Process::from_env()?;
    let node = process.join(Sensor).await?;
    let call = async {
        node.stop_with_error(CAUSE);
        node.with(|_, _| ()).await
    };
    if has_server { process.run_until(call).await } else { Ok(call.await?) }
}

#[test]
fn failure_before_run_until_is_printed_without_a_logger() {
    if let Ok(role) = std::env::var(ROLE) {
        let error = devts::block_on(fail(role == "server")).expect_err("the node has failed");
        return eprintln!("Error: {error}");
    }
    for role in ["call", "server"] {
        let directory = Directory::new("unlogged");
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([
            "--exact",
            "unlogged::failure_before_run_until_is_printed_without_a_logger",
            "--nocapture",
        ]);
        command.env(ROLE, role).env("DEVTS_BIND", "127.0.0.1:0").current_dir(directory.path());
        let output = run(&mut command).unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.matches(CAUSE).count(), 1, "{role}: {stderr}");
    }
}
