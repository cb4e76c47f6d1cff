//! Tests the tutorial's program: it matches the tutorial page, two processes share a score, and its
//! simulation test passes.

use crate::process::{Process, Runtime, free_port, program};
use devts_harness::{Child, Directory, wait_until};
use std::process::Command;

#[allow(dead_code, reason = "only its test runs here")]
#[path = "../../../../../examples/tutorial.rs"]
mod program;

#[test]
fn code_in_the_tutorial_matches_the_example() {
    let page = include_str!("../../../../../docs/tutorial.md");
    let program = include_str!("../../../../../examples/tutorial.rs");
    let program: Vec<&str> = program.lines().map(str::trim).collect();
    let blocks = page.split("```rust").skip(1).filter_map(|rest| rest.split("```").next());
    let lines: Vec<&str> = blocks.flat_map(|block| block.lines().skip(1)).map(str::trim).collect();
    assert!(lines.len() > 60, "{lines:?}");
    let missing: Vec<&&str> = lines.iter().filter(|line| !program.contains(line)).collect();
    assert!(missing.is_empty(), "these lines of the tutorial are not in the example: {missing:?}");
}

#[test]
fn first_programs_of_the_readme_and_the_manual_install_a_logger() {
    let first_programs = [
        ("README.md", include_str!("../../../../../README.md"), 3),
        ("disk-machines.md", include_str!("../../../../../docs/disk-machines.md"), 1),
        ("getting-started.md", include_str!("../../../../../docs/getting-started.md"), 1),
        ("guide.md", include_str!("../../../../../docs/guide.md"), 1),
        ("store.md", include_str!("../../../../../docs/store.md"), 1),
        ("tutorial.md", include_str!("../../../../../docs/tutorial.md"), 1),
    ];
    for (name, page, count) in first_programs {
        let first_lines = page.split("fn main()").skip(1).filter_map(|rest| rest.lines().nth(1));
        // The default filter of `env_logger` hides warnings.
        let with_logger = first_lines.take(count).filter(|line| line.contains("default_filter_or"));
        assert_eq!(with_logger.count(), count, "{name}");
    }
}

#[test]
fn first_program_shows_warnings_unless_its_logger_is_turned_off() {
    for (filter, expected) in [(None, 1), (Some("off"), 0)] {
        let directory = Directory::new("tutorial-warnings");
        let mut command = Command::new(program("tutorial"));
        command.env("DEVTS_DATA", directory.path()).env("DEVTS_SEDS", "misspelled");
        command.env_remove("RUST_LOG").envs(filter.map(|filter| ("RUST_LOG", filter)));
        let player = Child::start("tutorial", &mut command).unwrap();
        // This line follows the warning on the same stream.
        player.stderr().wait_for_line("running on").unwrap();
        let warnings = player.stderr().lines().iter().filter(|line| line.contains("DEVTS_SEDS")).count();
        assert_eq!(warnings, expected, "with the filter {filter:?}");
    }
}

#[test]
fn two_processes_share_the_best_score() {
    let directory = Directory::new("tutorial");
    let seeds = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let start = |index: usize| {
        let mut command = Command::new(program("tutorial"));
        command
            .env("DEVTS_SEEDS", seeds.join(","))
            .env("DEVTS_BIND", &seeds[index])
            .env("DEVTS_DATA", directory.path().join(index.to_string()));
        let player = Process::run([Runtime::Tokio, Runtime::Smol][index], command, "tutorial");
        player.wait_out("best score");
        player
    };
    let mut first = start(0);
    let mut second = start(1);
    wait_until("equal scores", || first.printed().last() == second.printed().last()).unwrap();
    assert!(first.terminate().success() && second.terminate().success());
}
