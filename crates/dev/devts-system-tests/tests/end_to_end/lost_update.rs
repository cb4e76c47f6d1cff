//! Tests that the replay command printed by the `lost_update` example reproduces the failure, both in the
//! example and under `cargo test`.

use crate::process::{SIMULATION_TIMEOUT, program};
use devts_harness::{Directory, run_with};
use std::path::Path;
use std::process::Command;

#[path = "../../../../../examples/lost_update/store.rs"]
mod store;

use store::{BuggyStore, FixedStore, SEEDS, writes_are_kept};

/// The failing test from the manual. It only runs when `DEVTS_SEED` is set, as the replay command does.
#[test]
fn buggy_store_keeps_writes_when_replayed() {
    if std::env::var_os("DEVTS_SEED").is_some() {
        devts::sim::seeds(SEEDS).check(writes_are_kept::<BuggyStore>);
    }
}

#[test]
#[ignore = "slow"]
fn fixed_store_keeps_acknowledged_writes() {
    devts::sim::seeds(SEEDS).check(writes_are_kept::<FixedStore>);
}

/// Runs a binary with an optional random seed. Returns whether it succeeded, and its output.
fn run(program: &Path, arguments: &[&str], directory: &Path, seed: Option<&str>) -> (bool, String) {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory).env_remove("DEVTS_SEED").env_remove("DEVTS_SIM_RUNS");
    seed.map(|seed| command.env("DEVTS_SEED", seed));
    let output = run_with(&mut command, b"", SIMULATION_TIMEOUT).unwrap();
    let text =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    (output.status.success(), text)
}

/// Extracts the failure report, without the trailing timeline and replay lines.
fn report(text: &str) -> String {
    let begin = text.find("\nseed ").unwrap_or_else(|| panic!("no failure in {text}"));
    text[begin..].lines().take_while(|line| !line.starts_with("  timeline")).collect::<Vec<_>>().join("\n")
}

#[test]
#[ignore = "slow"]
fn printed_replay_command_reproduces_the_lost_update() {
    let directory = Directory::new("lost-update");
    let example = program("lost_update");
    let (succeeded, first) = run(&example, &[], directory.path(), None);
    assert!(succeeded && first.contains("no write was lost in 100 seeds"), "{first}");
    assert!(report(&first).contains("always \"an acknowledged write is kept\" does not hold"), "{first}");
    let line =
        first.lines().find_map(|line| line.trim().strip_prefix("replay ")).expect("a replay line").trim();
    let seed = line
        .strip_prefix("DEVTS_SEED=")
        .and_then(|rest| rest.split(' ').next())
        .expect("the command sets the seed");
    assert!(line.contains("cargo run") && line.ends_with("--example lost_update"), "{line}");

    let (succeeded, again) = run(&example, &[], directory.path(), Some(seed));
    assert!(succeeded && again.contains("no write was lost in 1 seed"), "{again}");
    assert_eq!(report(&first), report(&again));

    let test = std::env::current_exe().unwrap();
    let name = "lost_update::buggy_store_keeps_writes_when_replayed";
    let (passed, tested) = run(&test, &["--exact", name, "--nocapture"], directory.path(), Some(seed));
    assert!(!passed && tested.contains(&format!("{name}\n")), "{tested}");
    assert_eq!(report(&first), report(&tested));
}

/// Strips comments, whitespace and trailing commas, because the manual formats its code with longer lines
/// than rustfmt.
fn code(text: &str) -> String {
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or(line));
    lines.flat_map(str::split_whitespace).collect::<String>().replace(",}", "}")
}

/// The manual shows one store, while the example has two behind a trait. Apart from that, the code must be
/// equal.
#[test]
fn code_in_the_manual_matches_the_example() {
    let page = code(include_str!("../../../../../docs/testing-your-node.md"));
    let example = code(include_str!("../../../../../examples/lost_update/store.rs"));
    let generic =
        [("<S:Store>", ""), ("<S>", "<Store>"), ("&S", "&Store"), ("S::", "Store::"), ("values()", "values")];
    let example = generic.iter().fold(example, |text, (from, to)| text.replace(from, to));
    let between = |from: &str, to: &str| {
        let (_, rest) = example.split_once(from).unwrap_or_else(|| panic!("the example has no {from}"));
        rest.split_once(to).unwrap_or_else(|| panic!("the example has no {to}")).0.to_owned()
    };
    let mistake = between("implNodeforBuggyStore{", "#[on]fncopy");
    let test = between("fnwrites_are_kept(sim:&mutSim<Store>){", "asyncfnclient");
    let client = between("asyncfnclient", "asyncfnone_crash");
    for part in [mistake.as_str(), test.trim_end_matches('}'), &client] {
        assert!(page.contains(part), "the manual does not contain {part}");
    }
}
