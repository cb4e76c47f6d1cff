//! Measures a three-process `Store`: its [`commits`], its [`reads`], its [`waits`] for slow disks and links,
//! and the cost of its [`waiters`].
//!
//! Each side has its own three processes, which are idle while another side is measured.

mod cluster;
mod commits;
mod floor;
mod machines;
pub(crate) mod member;
mod protocol;
mod reads;
mod waiters;
mod waiting;
mod waits;

use crate::Result;
use std::path::Path;

/// The subcommand for this benchmark.
pub(crate) const SUBCOMMAND: &str = "store";

const ROUNDS: usize = 5;

/// Prints a table. It takes an empty directory and the number of rounds.
type Part = fn(&Path, usize) -> Result;

const PARTS: [(&str, Part); 4] = [
    ("commits", commits::measure),
    ("reads", reads::measure),
    ("waits", waits::measure),
    ("waiters", waiters::measure),
];

/// Runs `store DIRECTORY [ROUNDS] [PART..]`.
pub(crate) fn run(arguments: &[String]) -> Result {
    let (parent, options) = arguments.split_first().ok_or("store requires a directory, see --help")?;
    let mut rounds = ROUNDS;
    let mut parts = Vec::new();
    for option in options {
        match (PARTS.iter().find(|(name, _)| name == option), option.parse()) {
            (Some(part), _) => parts.push(*part),
            (None, Ok(count @ 1..)) => rounds = count,
            _ => {
                return Err(format!("`{option}` is neither a number of rounds nor a part, see --help").into());
            }
        }
    }
    std::fs::create_dir_all(parent)?;
    let directory = Path::new(parent).join("devts");
    for (_, measure) in if parts.is_empty() { PARTS.into() } else { parts } {
        std::fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        let measured = measure(&directory, rounds);
        std::fs::remove_dir_all(&directory)?;
        measured?;
        println!();
    }
    Ok(())
}
