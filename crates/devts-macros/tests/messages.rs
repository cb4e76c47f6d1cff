//! Checks that common mistakes fail to compile with an error that explains the fix, and that a build without
//! a runtime reports the missing features.
//!
//! The `.stderr` files in `compile_fail/` hold the exact output of rustc. To update them, run
//! `TRYBUILD=overwrite cargo test -p devts-macros -- --ignored` and review the diff.

use std::io::Write;
use std::process::Command;

/// The compiler version that produced the expected output. Other versions word their errors differently.
const MADE_WITH: &str = "rustc 1.100.";

#[test]
#[ignore = "slow"]
fn compiler_errors_say_how_to_fix_common_mistakes() {
    let programs = trybuild::TestCases::new();
    programs.pass("tests/run/*.rs");
    let rustc = Command::new("rustc").arg("--version").output().expect("rustc is on the PATH");
    let version = String::from_utf8_lossy(&rustc.stdout).into_owned();
    if version.starts_with(MADE_WITH) {
        programs.compile_fail("tests/compile_fail/*.rs");
    } else {
        // The test harness would hide the output of `eprintln!`, because the test passes.
        writeln!(
            std::io::stderr(),
            "SKIPPED compile_fail: the expected output is that of {MADE_WITH}x, and this is {}",
            version.trim()
        )
        .expect("stderr is open");
    }
}
