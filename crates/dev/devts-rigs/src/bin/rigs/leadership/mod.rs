//! `leadership REPLACEMENTS`: measures non-voters, zones, moves of the leadership and its feed with real
//! processes, and prints one line for each.
//!
//! The exit code is 0 unless a call has failed, a non-voter has voted or a store has lost its quorum.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- leadership 10
//! ```

mod delay;
mod fleet;
mod instance;

use crate::Rig;
use devts::{Error, Result};
use devts_examples::{argument, run, say};
use devts_harness::free_ports;
use fleet::{Fleet, Place};
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "leadership", arguments: "REPLACEMENTS", main };

/// How often the leadership is moved, and how often the leader is killed.
const ROUNDS: usize = 10;
const PAUSE: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    match std::env::args().nth(2).as_deref() {
        Some(instance::FLAG) => run(instance::run),
        _ => run(async |_| measure()),
    }
}

fn measure() -> Result {
    let replacements = argument(2, "the number of replacements")?;
    let directory = std::env::temp_dir().join(format!("devts-leadership-{}", std::process::id()));
    say(format_args!("the data and logs are in {}", directory.display()));
    let port = free_ports(usize::from(4 * fleet::PORTS))?;
    non_voters(&directory, port, replacements)?;
    zones(&directory, port + 2 * fleet::PORTS, replacements)?;
    let mut fleet = Fleet::start(&directory.join("moves"), port + 3 * fleet::PORTS, &[Place::Home; 3])?;
    moves(&mut fleet)?;
    kills(&mut fleet)?;
    drop(fleet);
    Ok(std::fs::remove_dir_all(directory)?)
}

/// Runs a store with distant non-voters beside one without, so that both share the processor and the disk.
fn non_voters(directory: &Path, port: u16, replacements: usize) -> Result {
    let places = [Place::Home, Place::Home, Place::Home, Place::Distant, Place::Distant];
    let mut without = Fleet::start(&directory.join("without"), port, &places[..3])?;
    let mut with = Fleet::start(&directory.join("with"), port + fleet::PORTS, &places)?;
    for fleet in [&mut without, &mut with] {
        (0..3).try_for_each(|index| fleet.ask(index, "write 1 20").map(drop))?;
    }
    for index in (0..places.len()).cycle().take(replacements) {
        for fleet in [&mut without, &mut with] {
            if places[index] == Place::Home {
                fleet.stop_writers(index)?;
                fleet.replace(index)?;
                fleet.ask(index, "write 1 20")?;
            } else if index < fleet.len() {
                fleet.replace(index)?;
            }
        }
        sleep(PAUSE);
        if with.votes(3)? || with.votes(4)? {
            return Err(Error::msg("a non-voter has a vote"));
        }
    }
    let [without, with] =
        [without.finish_writing()?, with.finish_writing()?].map(|times| times[times.len() / 2]);
    let ratio = with.div_duration_f64(without);
    say(format_args!(
        "non-voters: the median commit takes {with:.2?} with them and {without:.2?} without: {ratio:.2} times"
    ));
    Ok(())
}

/// Freezes each zone in turn while it has the leader. To its peers, that looks like a power failure.
fn zones(directory: &Path, port: u16, replacements: usize) -> Result {
    let places = ["a", "a", "b", "b", "c", "c"].map(Place::Zone);
    let mut fleet = Fleet::start(&directory.join("zones"), port, &places)?;
    (0..places.len()).cycle().take(replacements).try_for_each(|index| fleet.replace(index))?;
    let mut outages = Vec::new();
    for zone in [[0, 1], [2, 3], [4, 5]] {
        sleep(PAUSE);
        fleet.ask(zone[0], "lead").or_else(|_| fleet.ask(zone[1], "lead"))?;
        fleet.freeze(&zone)?;
        let started = Instant::now();
        fleet.ask((zone[1] + 1) % places.len(), "apply")?;
        outages.push(started.elapsed());
        zone.into_iter().try_for_each(|index| fleet.restart(index))?;
    }
    say(format_args!("zones: after the loss of each, writes resume in {outages:.1?}"));
    Ok(())
}

fn moves(fleet: &mut Fleet) -> Result {
    fleet.ask(0, "lead")?;
    for (index, writers) in [22, 21, 21].into_iter().enumerate() {
        fleet.ask(index, &format!("write {writers} 0"))?;
    }
    for round in 1..=ROUNDS {
        sleep(PAUSE / 2);
        fleet.ask(round % 3, "lead")?;
    }
    let times = fleet.finish_writing()?;
    let slowest = times[times.len() - 1];
    say(format_args!("moves: none of {} calls has failed, and the slowest took {slowest:.0?}", times.len()));
    Ok(())
}

fn kills(fleet: &mut Fleet) -> Result {
    let mut longest_spread = Duration::ZERO;
    let mut longest_wait = Duration::ZERO;
    for leader in (0..3).cycle().take(ROUNDS) {
        fleet.ask(leader, "lead")?;
        let killed_at = instance::wall_clock();
        fleet.kill(leader);
        sleep(3 * PAUSE);
        let mut named_at = |offset: usize| -> Result<Duration> {
            Ok(Duration::from_micros(fleet.ask((leader + offset) % 3, "named")?.parse()?))
        };
        let times = [named_at(1)?, named_at(2)?];
        let wait = times.map(|at| at.checked_sub(killed_at));
        let [Some(first), Some(second)] = wait else {
            return Err(Error::msg("a feed has named no new leader"));
        };
        longest_spread = longest_spread.max(first.abs_diff(second));
        longest_wait = longest_wait.max(first.max(second));
        fleet.restart(leader)?;
    }
    say(format_args!(
        "kills: all feeds name the new leader within {longest_spread:.1?} of the first, and {longest_wait:.0?} of the kill"
    ));
    Ok(())
}
