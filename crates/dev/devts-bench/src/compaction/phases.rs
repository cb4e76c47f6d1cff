//! The phases of one run: filling the state, the full load, a restart, and a plain encoding.

use super::cpu::{self, CpuMeter};
use super::protocol::{Encoding, MapKind, Order, Progress};
use super::records::RECORD_BYTES;
use super::report::{Figures, Load, Restart};
use super::{TIMEOUT, disk_space, member};
use crate::Result;
use crate::lines::{encode, query, receive};
use crate::meter::{peak_memory, reset_peak_memory};
use crate::place::MEMBERS;
use devts_harness::{Child, Fleet, Logs};
use serde::de::DeserializeOwned;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The number of writes in flight, in all members together.
const WRITERS: u64 = 1024;
/// The number of records whose insertion is in flight while the state is filled.
const FILL_STEP: u64 = 4000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Members count as idle while they use less than this number of cores together.
const IDLE_CORES: f64 = 0.2;
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The floor is the fastest of this many encodings.
const ENCODINGS: usize = 3;

pub(super) struct Scenario {
    pub(super) megabytes: u64,
    pub(super) map: MapKind,
    pub(super) min_duration: Duration,
    pub(super) min_compactions: u64,
}

impl Scenario {
    /// Runs all phases with members of `program`, in an empty directory.
    pub(super) fn measure(&self, program: &Path, directory: &Path) -> Result<Figures> {
        let records = self.megabytes * 1_000_000 / RECORD_BYTES;
        let mut fleet = Fleet::new(directory, MEMBERS, Logs::Inherited)?.with_timeout(TIMEOUT);
        fleet.start_all(program, &[member::SUBCOMMAND.name, &encode(&self.map)])?;
        fill(&fleet, records)?;
        start_writers(&fleet, records)?;
        if self.min_compactions > 0 {
            observe(&fleet, "warming up", |_, compactions| compactions > 0)?;
        }
        let load = self.measure_load(&fleet)?;
        let restart = restart(&mut fleet, records)?;
        Ok(Figures { records, load, restart, floor: floor(&fleet)? })
    }

    /// Measures the running writers, and stops them.
    ///
    /// A compaction of a large state takes many seconds, so a fixed period would cover a varying fraction of
    /// one. The period therefore stops at the same point of the cycle at which the warm-up has stopped.
    fn measure_load(&self, fleet: &Fleet) -> Result<Load> {
        let mut previous_compactions = 0;
        let mut load = observe(fleet, "measuring", |elapsed, compactions| {
            let is_new_cycle = compactions > std::mem::replace(&mut previous_compactions, compactions);
            let is_whole = self.min_compactions == 0 || is_new_cycle;
            is_whole && elapsed >= self.min_duration && compactions >= self.min_compactions
        })?;
        query_all::<()>(fleet, &Order::StopWriters)?;
        // The slowest write may have been in flight when the period stopped.
        for last in query_all::<Progress>(fleet, &Order::TakeProgress)? {
            load.progress.slowest_write = load.progress.slowest_write.max(last.slowest_write);
        }
        Ok(load)
    }
}

/// Sends an order to all members at once, and returns their responses.
fn query_all<T: DeserializeOwned>(fleet: &Fleet, order: &Order) -> Result<Vec<T>> {
    (0..MEMBERS).for_each(|index| fleet[index].send(encode(order)));
    (0..MEMBERS).map(|index| receive(&fleet[index])).collect()
}

fn fill(fleet: &Fleet, records: u64) -> Result {
    let mut reporter = Reporter::start("filling");
    for first in (0..records).step_by(FILL_STEP as usize) {
        query::<()>(&fleet[0], &Order::Insert(first..records.min(first + FILL_STEP)))?;
        reporter.report(|| format!("{first} of {records} records"));
    }
    (0..MEMBERS).try_for_each(|index| check_records(&fleet[index], records))
}

fn check_records(member: &Child, expected: u64) -> Result {
    match query::<u64>(member, &Order::CountRecords)? {
        found if found == expected => Ok(()),
        found => Err(format!("a member has {found} records instead of {expected}").into()),
    }
}

fn start_writers(fleet: &Fleet, records: u64) -> Result {
    for index in 0..MEMBERS {
        let random_seeds = (index as u64..WRITERS).step_by(MEMBERS).collect();
        query::<()>(&fleet[index], &Order::StartWriters { random_seeds, records })?;
    }
    Ok(())
}

/// Samples the members until `is_complete` accepts the elapsed time and the number of compactions that every
/// member has started.
fn observe(fleet: &Fleet, phase: &str, mut is_complete: impl FnMut(Duration, u64) -> bool) -> Result<Load> {
    process_ids(fleet).into_iter().try_for_each(reset_peak_memory)?;
    query_all::<Progress>(fleet, &Order::TakeProgress)?;
    let mut cpu = CpuMeter::start(process_ids(fleet))?;
    let mut reporter = Reporter::start(phase);
    let mut load = Load::default();
    let mut compactions = [0; MEMBERS];
    while !is_complete(load.duration, compactions.into_iter().min().unwrap_or_default()) {
        sleep(SAMPLE_INTERVAL);
        for (index, progress) in query_all::<Progress>(fleet, &Order::TakeProgress)?.into_iter().enumerate() {
            compactions[index] += progress.compactions;
            load.progress.add(progress);
        }
        load.duration = reporter.started.elapsed();
        cpu.sample()?;
        for (index, process) in process_ids(fleet).into_iter().enumerate() {
            load.peak_disk = load.peak_disk.max(disk_space::used(process, &fleet.data(index))?);
            load.peak_memory = load.peak_memory.max(peak_memory(process)?);
        }
        let Progress { writes, slowest_write, .. } = load.progress;
        reporter
            .report(|| format!("{writes} writes, slowest {slowest_write:.0?}, compactions {compactions:?}"));
    }
    Ok(Load { cpu: cpu.finish()?, ..load })
}

/// Kills a member with the files that the load has left, and measures the time from its start until it serves
/// a linearizable read. Its peers complete their compactions first, so that they do not compete for the CPU.
fn restart(fleet: &mut Fleet, records: u64) -> Result<Restart> {
    let last = MEMBERS - 1;
    fleet.kill(last);
    wait_until_idle(fleet)?;
    eprintln!("  restarting a member");
    let started = Instant::now();
    fleet.restart(last)?;
    check_records(&fleet[last], records)?;
    Ok(Restart { duration: started.elapsed(), peak_memory: peak_memory(fleet[last].id())? })
}

fn floor(fleet: &Fleet) -> Result<Encoding> {
    wait_until_idle(fleet)?;
    eprintln!("  encoding the state");
    let encodings =
        (0..ENCODINGS).map(|_| query(&fleet[0], &Order::Encode)).collect::<Result<Vec<Encoding>>>()?;
    Ok(encodings.into_iter().min_by_key(|encoding| encoding.duration).expect("there is an encoding"))
}

fn wait_until_idle(fleet: &Fleet) -> Result {
    let processes = process_ids(fleet);
    let mut reporter = Reporter::start("waiting for background work");
    while reporter.started.elapsed() < TIMEOUT {
        let before = cpu::total(&processes)?;
        sleep(IDLE_INTERVAL);
        let cores = (cpu::total(&processes)? - before) / IDLE_INTERVAL.as_secs_f64();
        if cores < IDLE_CORES {
            return Ok(());
        }
        reporter.report(|| format!("{cores:.1} cores are busy"));
    }
    Err(format!("the members are still busy {TIMEOUT:?} after their last write").into())
}

fn process_ids(fleet: &Fleet) -> Vec<u32> {
    fleet.running().into_iter().map(|index| fleet[index].id()).collect()
}

/// Prints the progress of a phase on stderr, once per [`PROGRESS_INTERVAL`].
struct Reporter<'a> {
    phase: &'a str,
    started: Instant,
    next_report: Duration,
}

impl Reporter<'_> {
    fn start(phase: &str) -> Reporter<'_> {
        Reporter { phase, started: Instant::now(), next_report: PROGRESS_INTERVAL }
    }

    fn report(&mut self, text: impl FnOnce() -> String) {
        let elapsed = self.started.elapsed();
        if elapsed >= self.next_report {
            eprintln!("  {}, {elapsed:.0?}: {}", self.phase, text());
            self.next_report = elapsed + PROGRESS_INTERVAL;
        }
    }
}
