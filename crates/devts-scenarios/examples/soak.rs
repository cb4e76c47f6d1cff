//! Runs the smoke test's scenario with any number of random seeds, and prints its progress.
//!
//! `cargo run --release -p devts-scenarios --example soak -- [SEEDS] [SIZE] [quick]`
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
//! `DEVTS_SEED=77` runs only that seed. If a seed fails, the example prints the report and exits with 1.

#![allow(clippy::print_stdout, reason = "its output is its purpose")]

use devts::sim::{Failure, Seeds, Summary};
use devts_scenarios::huge_pages;
use devts_scenarios::soak::{self, Size};
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::thread;

/// How many seeds run twice, to detect nondeterminism.
const TWICE: u64 = 20;

fn main() -> ExitCode {
    huge_pages::enable();
    let mut arguments = std::env::args().skip(1);
    let count = match arguments.next().map(|count| count.parse::<u64>()) {
        None => 10_000,
        Some(Ok(count)) if count > 1 => count,
        Some(_) => return usage(),
    };
    let seeds = devts::sim::seeds(count / 2);
    let (mut size, mut quick) = (Size::SMOKE, false);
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
    let beside = size.nodes.1 < Size::HUGE.nodes.1;
    match quick {
        true if beside => at_once(&seeds.twice(0).unshrunk(), size),
        true => in_turn(&seeds.twice(0).unshrunk(), size),
        false => in_turn(&seeds.twice(TWICE), size),
    }
}

fn in_turn(seeds: &Seeds, size: Size) -> ExitCode {
    let run = |with_state| told(with_state, soak::run(seeds.clone(), size, with_state));
    if run(true) && run(false) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the stateful and the stateless variant in parallel, stopping at the first failure.
fn at_once(seeds: &Seeds, size: Size) -> ExitCode {
    let (tell, ended) = channel();
    for with_state in [true, false] {
        let (tell, seeds) = (tell.clone(), seeds.clone());
        thread::spawn(move || {
            let _ended_before = tell.send((with_state, soak::run(seeds, size, with_state))).is_err();
        });
    }
    drop(tell);
    let all_well = (0..2).all(|_| ended.recv().is_ok_and(|(with_state, result)| told(with_state, result)));
    if all_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the result, and returns whether all runs passed.
fn told(with_state: bool, result: Result<Summary, Box<Failure>>) -> bool {
    let name = soak::name(with_state);
    match &result {
        Ok(summary) => println!("{name}: {summary}"),
        Err(failure) => println!("{name}: {failure}"),
    }
    result.is_ok()
}

fn usage() -> ExitCode {
    eprintln!(
        "soak [SEEDS] [nine|large|huge] [quick]: a number of seeds from 2 on; `nine` for 9 nodes, `large` for 64, `huge` for 1 000; \
         `quick` to ask only which fails"
    );
    ExitCode::from(2)
}
