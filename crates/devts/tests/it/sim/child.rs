//! Runs a test of this binary in a child process with an extra environment variable.

use std::env;
use std::process::Command;
use std::time::Duration;

const CHILD: &str = "DEVTS_TESTS_CHILD";
/// Allows for many random seeds on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns whether this process was started by `run`. Tests that fail on purpose do nothing otherwise.
pub(crate) fn is_child() -> bool {
    env::var_os(CHILD).is_some()
}

/// Runs a test in a child process. Returns whether it passed, and its output.
pub(crate) fn run(test: &str, variable: (&str, &str)) -> (bool, String) {
    let exe = env::current_exe().expect("the path of the test program");
    let mut command = Command::new(exe);
    command.args(["--exact", test, "--nocapture"]).env(CHILD, "1").env(variable.0, variable.1);
    let output = devts_harness::run_with(&mut command, b"", TIMEOUT).expect("the test program completes");
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("running 1 test"), "{text}");
    (output.status.success(), text)
}
