//! Tests a node whose log output blocks, as it does in a terminal after ctrl-s.

use crate::http::Site;
use crate::process::{Process, Runtime, free_address, free_port};
use crate::service::alone;
use devts_harness::{Directory, run};
use std::fs::OpenOptions;
use std::io::Write;
use std::process::Command;
use std::thread;

#[test]
fn node_keeps_running_while_its_log_output_is_blocked() {
    let directory = Directory::new("silent-log");
    let log = directory.path().join("log");
    assert!(run(Command::new("mkfifo").arg(&log)).unwrap().status.success());
    let mut pipe = OpenOptions::new().read(true).write(true).open(&log).unwrap();
    thread::spawn(move || while pipe.write_all(&[b'\n'; 4096]).is_ok() {}); // keeps the pipe full

    let [first, second, third] = [(); 3].map(|()| free_address());
    let start = |address: &str, has_log: bool| {
        let port = free_port();
        let service = alone(address, port);
        let mut command = Command::new("sh");
        let script = if has_log { r#"exec "$0""# } else { r#"exec "$0" 2>"$1""# };
        command.args(["-c", script]).arg(service.get_program()).arg(&log);
        command.envs(service.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.env("DEVTS_SEEDS", &first);
        Site { process: Process::run(Runtime::Tokio, command, address), port }
    };
    let one = start(&first, true);
    one.process.wait_log("first member of cluster");
    let mut silent = start(&second, false);
    one.process.wait_log(&format!("instance {second} joined"));
    silent.wait_until(Site::listens);
    // Every membership change makes each node write a log line.
    for _ in 0..3 {
        let mut other = start(&third, true);
        other.wait_until(Site::listens);
        assert!(other.process.terminate().success());
    }
    assert_eq!(silent.request_with("PUT", "/store/drink", &[], b"tea").0, 200);
    one.process.wait_logs(&format!("left: kv {third}"), 3);
    one.wait_until(|site| site.request_with("GET", "/store/drink", &[], b"") == (200, "tea".into()));
    assert!(silent.process.terminate().success(), "shutdown must not hang on the blocked log");
    one.process.wait_log(&format!("left: kv {second}"));
}
