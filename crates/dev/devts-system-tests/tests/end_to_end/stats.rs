//! Compares the output of the `stats` example with the manual.

use crate::process::{SIMULATION_TIMEOUT, program};
use devts_harness::run_with;
use std::process::Command;

/// The manual must show the real queue names, limits and headings. The fill levels may differ.
#[test]
#[ignore = "slow"]
fn the_manual_shows_the_real_queues() {
    let output = run_with(&mut Command::new(program("stats")), b"", SIMULATION_TIMEOUT).unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{printed}");
    let printed = queues(&printed);
    let shown = queues(include_str!("../../../../../docs/internals/buffers.md"));
    assert!(shown.len() > 10);
    assert_eq!(printed, shown);
}

/// Returns the first queue table in `text`, without the columns for the fill levels.
fn queues(text: &str) -> Vec<String> {
    let table = text.lines().skip_while(|line| !line.starts_with("queues of "));
    let table = table.take_while(|line| !line.is_empty() && *line != "```");
    table.map(|line| format!("{}{}", &line[..18], &line[44..54])).collect()
}
