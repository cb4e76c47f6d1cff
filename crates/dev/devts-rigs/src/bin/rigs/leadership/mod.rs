//! `leadership REPLACEMENTS`: measures non-voters, zones, moves of the leadership and its feed with real
//! processes, and prints one line for each.
//!
//! The exit code is 0 unless a call has failed, a non-voter has voted or a store has lost its quorum.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- leadership 10
//! ```

mod delay;
mod instance;

use crate::parent::{require, with_fleet};
use crate::{Rig, child};
use devts::{Error, Result};
use devts_examples::{argument, run, say};
use devts_harness::Fleet;
use std::process::{Command, ExitCode};
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "leadership", arguments: "REPLACEMENTS", main };

/// How often the leadership is moved, and how often the leader is killed.
const ROUNDS: usize = 10;
const PAUSE: Duration = Duration::from_secs(1);
const VOTERS: [usize; 3] = [0, 1, 2];
/// The non-voters, which are behind a [`delay`].
const DISTANT: [usize; 2] = [3, 4];

fn main() -> ExitCode {
    match std::env::args().nth(2).as_deref() {
        Some(child::FLAG) => run(instance::run),
        _ => run(async |_| measure()),
    }
}

fn measure() -> Result {
    let replacements = argument(2, "the number of replacements")?;
    with_fleet("without", 3, |without| {
        with_fleet("with", 5, |with| non_voters(without, with, replacements))
    })?;
    with_fleet("zones", 6, |fleet| zones(fleet, replacements))?;
    with_fleet("moves", 3, |mut fleet| {
        start(&mut fleet)?;
        moves(&mut fleet)?;
        kills(&mut fleet)
    })
}

fn start(fleet: &mut Fleet) -> Result {
    fleet.start_all(std::env::current_exe()?, &[RIG.name, child::FLAG])?;
    fleet.running().into_iter().try_for_each(|index| Ok(fleet.call(index, "ready").map(drop)?))
}

fn restart(fleet: &mut Fleet, index: usize) -> Result {
    fleet.restart(index)?;
    Ok(fleet.call(index, "ready").map(drop)?)
}

/// Stops an instance gracefully, and starts one with an empty disk in its place.
fn replace(fleet: &mut Fleet, index: usize) -> Result {
    fleet.stop(index)?;
    fleet.erase(index)?;
    restart(fleet, index)
}

/// Stops the writers of these instances, and returns how long each of their calls has taken.
fn stop_writers(fleet: &mut Fleet, indexes: &[usize]) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for &index in indexes {
        for micros in fleet.call(index, "finish")?.split_whitespace() {
            times.push(Duration::from_micros(micros.parse()?));
        }
    }
    fleet.check_reports(&[])?;
    Ok(times)
}

/// A store whose voters write, with the durations of their calls.
struct WrittenStore {
    fleet: Fleet,
    times: Vec<Duration>,
}

impl WrittenStore {
    fn start_writers(&mut self, indexes: &[usize]) -> Result {
        Ok(indexes.iter().try_for_each(|index| self.fleet.call(*index, "write 1 20").map(drop))?)
    }

    fn replace(&mut self, index: usize) -> Result {
        if VOTERS.contains(&index) {
            self.times.extend(stop_writers(&mut self.fleet, &[index])?);
            replace(&mut self.fleet, index)?;
            self.start_writers(&[index])?;
        } else if self.fleet.running().contains(&index) {
            replace(&mut self.fleet, index)?;
        }
        Ok(())
    }

    /// Stops the writers, and returns the median duration of their calls.
    fn finish(&mut self) -> Result<Duration> {
        self.times.extend(stop_writers(&mut self.fleet, &VOTERS)?);
        self.times.sort_unstable();
        Ok(self.times[self.times.len() / 2])
    }
}

/// Runs a store with distant non-voters beside one without, so that both share the processor and the disk.
fn non_voters(mut without: Fleet, mut with: Fleet, replacements: usize) -> Result {
    for index in DISTANT {
        with.set(index, "DEVTS_VOTE", "never");
        with.bind_behind_proxy(index)?;
    }
    start(&mut without)?;
    start(&mut with)?;
    let mut without = WrittenStore { fleet: without, times: Vec::new() };
    let mut with = WrittenStore { fleet: with, times: Vec::new() };
    without.start_writers(&VOTERS)?;
    with.start_writers(&VOTERS)?;
    for index in VOTERS.into_iter().chain(DISTANT).cycle().take(replacements) {
        without.replace(index)?;
        with.replace(index)?;
        sleep(PAUSE);
        for index in DISTANT {
            require(with.fleet.call(index, "votes")? == "false", "a non-voter has a vote")?;
        }
    }
    let without = without.finish()?;
    let with = with.finish()?;
    let ratio = with.div_duration_f64(without);
    say(format_args!(
        "non-voters: the median commit takes {with:.2?} with them and {without:.2?} without: {ratio:.2} times"
    ));
    Ok(())
}

/// Freezes each zone in turn while it has the leader. To its peers, that looks like a power failure.
fn zones(mut fleet: Fleet, replacements: usize) -> Result {
    let places = ["a", "a", "b", "b", "c", "c"];
    places.iter().enumerate().for_each(|(index, zone)| fleet.set(index, "DEVTS_ZONE", zone));
    start(&mut fleet)?;
    (0..places.len()).cycle().take(replacements).try_for_each(|index| replace(&mut fleet, index))?;
    let mut outages = Vec::new();
    for zone in [[0, 1], [2, 3], [4, 5]] {
        sleep(PAUSE);
        fleet.call(zone[0], "lead").or_else(|_| fleet.call(zone[1], "lead"))?;
        // One command sends both signals, so that neither instance outlives the other.
        let ids = zone.map(|index| fleet[index].id().to_string());
        let status = devts_harness::run(Command::new("kill").arg("-STOP").args(ids))?.status;
        require(status.success(), "cannot freeze the instances")?;
        let started = Instant::now();
        fleet.call((zone[1] + 1) % places.len(), "apply")?;
        outages.push(started.elapsed());
        zone.into_iter().try_for_each(|index| restart(&mut fleet, index))?;
    }
    say(format_args!("zones: after the loss of each, writes resume in {outages:.1?}"));
    Ok(fleet.check_reports(&[])?)
}

fn moves(fleet: &mut Fleet) -> Result {
    fleet.call(0, "lead")?;
    for (index, writers) in [22, 21, 21].into_iter().enumerate() {
        fleet.call(index, &format!("write {writers} 0"))?;
    }
    for round in 1..=ROUNDS {
        sleep(PAUSE / 2);
        fleet.call(round % 3, "lead")?;
    }
    let times = stop_writers(fleet, &VOTERS)?;
    let slowest = times.iter().max().ok_or_else(|| Error::msg("no call has completed"))?;
    say(format_args!("moves: none of {} calls has failed, and the slowest took {slowest:.0?}", times.len()));
    Ok(())
}

fn kills(fleet: &mut Fleet) -> Result {
    let mut longest_spread = Duration::ZERO;
    let mut longest_wait = Duration::ZERO;
    for leader in (0..3).cycle().take(ROUNDS) {
        fleet.call(leader, "lead")?;
        let killed_at = instance::wall_clock();
        fleet.kill(leader);
        sleep(3 * PAUSE);
        let mut named_at = |offset: usize| -> Result<Duration> {
            Ok(Duration::from_micros(fleet.call((leader + offset) % 3, "named")?.parse()?))
        };
        let times = [named_at(1)?, named_at(2)?];
        let wait = times.map(|at| at.checked_sub(killed_at));
        let [Some(first), Some(second)] = wait else {
            return Err(Error::msg("a feed has named no new leader"));
        };
        longest_spread = longest_spread.max(first.abs_diff(second));
        longest_wait = longest_wait.max(first.max(second));
        restart(fleet, leader)?;
    }
    say(format_args!(
        "kills: all feeds name the new leader within {longest_spread:.1?} of the first, and {longest_wait:.0?} of the kill"
    ));
    Ok(())
}
