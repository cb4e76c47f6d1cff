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
use crate::flags::{Flags, Subcommand};
use devts_harness::Directory;
use std::path::{Path, PathBuf};

pub(crate) const SUBCOMMAND: Subcommand =
    Subcommand { name: "store", arguments: "DIRECTORY [WHAT..]", help: HELP, run };

const HELP: &str = "\
measures a three-node Store against its limits

WHAT is the number of rounds [default: 5], or a part: commits, reads, waits or waiters [default: all]";

const ROUNDS: usize = 5;

/// Prints a table. It takes an empty directory and the number of rounds.
type Part = fn(&Path, usize) -> Result;

const PARTS: [(&str, Part); 4] = [
    ("commits", commits::measure),
    ("reads", reads::measure),
    ("waits", waits::measure),
    ("waiters", waiters::measure),
];

fn run(flags: &Flags) -> Result {
    let parent: PathBuf = flags.required("DIRECTORY")?;
    let mut rounds = ROUNDS;
    let mut parts = Vec::new();
    for option in flags.list::<String>("WHAT", &ROUNDS.to_string())? {
        match (PARTS.iter().find(|(name, _)| *name == option), option.parse()) {
            (Some(part), _) => parts.push(*part),
            (None, Ok(count @ 1..)) => rounds = count,
            _ => {
                return Err(format!("`{option}` is neither a number of rounds nor a part, see --help").into());
            }
        }
    }
    for (_, measure) in if parts.is_empty() { PARTS.into() } else { parts } {
        measure(Directory::within(&parent, "store")?.path(), rounds)?;
        println!();
    }
    Ok(())
}
