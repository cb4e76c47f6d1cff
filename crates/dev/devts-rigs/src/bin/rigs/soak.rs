//! Runs the smoke test's scenario with any number of random seeds, and prints its progress.
//!
//! `cargo run --release -p devts-rigs -- soak [SEEDS] [SIZE] [quick]`
//!
//! | argument | meaning |
//! |---|---|
//! | `SEEDS` | the number of random seeds, 10 000 by default |
//! | `nine`, `large` | 9 or 64 nodes instead of 5 to 20 |
//! | `huge` | 1 000 nodes |
//! | `quick` | runs each seed once, and reports the first failure without shrinking it |
//!
//! A `huge` run takes a minute and 5 GB per seed. With large partitions it takes five minutes and 10 GB, and
//! in the worst case nearly an hour and 20 GB.
//!
//! `DEVTS_SEED=77` runs only that seed. If a seed fails, the rig prints the report and exits with 1.

#![allow(clippy::print_stdout, reason = "this program reports its results on stdout")]

use crate::Rig;
use devts::sim::{Failure, Seeds, Summary};
use devts_harness::huge_pages;
use devts_rigs::soak::{self, Size};
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::thread;

pub(crate) const RIG: Rig = Rig { name: "soak", arguments: "[SEEDS] [nine|large|huge] [quick]", main };

/// How many seeds run twice, to detect nondeterminism.
const TWICE: u64 = 20;

fn main() -> ExitCode {
    huge_pages::enable();
    let mut arguments = std::env::args().skip(2);
    let count = match arguments.next().map(|count| count.parse::<u64>()) {
        None => 10_000,
        Some(Ok(count)) if count > 1 => count,
        Some(_) => return usage(),
    };
    let seeds = devts::sim::seeds(count / 2);
    let mut size = Size::SMOKE;
    let mut quick = false;
    for word in arguments {
        match word.as_str() {
            "nine" => size = Size::NINE,
            "large" => size = Size::LARGE,
            "huge" => size = Size::HUGE,
            "quick" => quick = true,
            _ => return usage(),
        }
    }
    // A thousand nodes need gigabytes of memory, so stateful and stateless runs must not overlap.
    let can_overlap = size.nodes.1 < Size::HUGE.nodes.1;
    match quick {
        true if can_overlap => run_in_parallel(&seeds.twice(0).unshrunk(), size),
        true => run_sequentially(&seeds.twice(0).unshrunk(), size),
        false => run_sequentially(&seeds.twice(TWICE), size),
    }
}

fn run_sequentially(seeds: &Seeds, size: Size) -> ExitCode {
    let run = |with_state| report(with_state, soak::run(seeds.clone(), size, with_state));
    if run(true) && run(false) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the stateful and the stateless variant in parallel, stopping at the first failure.
fn run_in_parallel(seeds: &Seeds, size: Size) -> ExitCode {
    let (sender, ended) = channel();
    for with_state in [true, false] {
        let sender = sender.clone();
        let seeds = seeds.clone();
        thread::spawn(move || {
            let _receiver_gone = sender.send((with_state, soak::run(seeds, size, with_state))).is_err();
        });
    }
    drop(sender);
    let all_passed =
        (0..2).all(|_| ended.recv().is_ok_and(|(with_state, result)| report(with_state, result)));
    if all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the result, and returns whether all runs passed.
fn report(with_state: bool, result: Result<Summary, Box<Failure>>) -> bool {
    let name = soak::name(with_state);
    match &result {
        Ok(summary) => println!("{name}: {summary}"),
        Err(failure) => println!("{name}: {}", describe(failure)),
    }
    result.is_ok()
}

/// Returns the report of a failure. The simulator derives its replay command only for tests and examples, so
/// this replaces the command with one that runs this rig.
fn describe(failure: &Failure) -> String {
    let report = failure.to_string();
    let Some((replay, seed)) = failure.replay().zip(failure.seed()) else { return report };
    let arguments = Vec::from_iter(std::env::args().skip(1)).join(" ");
    report.replace(replay, &format!("DEVTS_SEED={seed} cargo run --release -p devts-rigs -- {arguments}"))
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: rigs {} {}\n\
         SEEDS must be at least 2. `nine`, `large` and `huge` run 9, 64 and 1000 nodes. `quick` skips shrinking.",
        RIG.name, RIG.arguments
    );
    ExitCode::from(2)
}
