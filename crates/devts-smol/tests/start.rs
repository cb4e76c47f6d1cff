//! Checks that starting the adapter returns an error instead of panicking when no file descriptor is
//! available. The test re-executes itself in a child process with a low descriptor limit.
#![cfg(unix)]

use devts_smol::Smol;
use std::fs::File;
use std::process::Command;

const CHILD: &str = "DEVTS_TEST_WITHOUT_DESCRIPTORS";

#[test]
fn a_start_without_free_file_descriptors_returns_an_error() {
    if std::env::var_os(CHILD).is_some() {
        return starts_without_descriptors();
    }
    let me = std::env::current_exe().expect("failed to locate the test binary");
    let script = "ulimit -n 64; exec \"$0\" --exact a_start_without_free_file_descriptors_returns_an_error";
    let child = devts_harness::run(Command::new("sh").args(["-c", script]).arg(me).env(CHILD, "1"))
        .expect("failed to run sh");
    assert!(child.status.success(), "{child:?}");
}

fn starts_without_descriptors() {
    let _all: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    for _ in 0..2 {
        let error = Smol::global().expect_err("epoll needs a descriptor");
        assert!(error.to_string().contains("no file descriptor"), "{error}");
        let error = devts_smol::block_on(async {}).expect_err("epoll needs a descriptor");
        assert!(error.to_string().contains("no file descriptor"), "{error}");
    }
}
