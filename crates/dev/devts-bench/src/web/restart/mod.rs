//! Restarts the instances of the [service](super::service) one after another, while users keep making
//! requests.

mod balancer;
mod users;

use super::Options;
use super::instances::{INSTANCES, Instances, POLL_INTERVAL, TIMEOUT};
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::meter::{peak_memory, reset_peak_memory};
use crate::table::thousands;
use std::thread::sleep;
use std::time::{Duration, Instant};
use users::{Tally, Users};

pub(crate) const SUBCOMMAND: Subcommand = Subcommand { name: "restart", arguments: "", help: HELP, run };

const HELP: &str = "\
restarts three instances of an axum service one after another, under load

They have a cluster key and data directories. The command fails if a request fails.

--sessions N    number of sessions before the load starts [default: 1000000]
--dir PATH      where to keep the data. Choose a real disk [default: the temporary directory]";

/// The capacity for the logins during the run. An eviction would look like a lost session.
const SPARE_CAPACITY: u64 = 1_000_000;
/// For how long all instances serve requests at the end of each phase.
const SETTLE: Duration = Duration::from_secs(5);

/// What a restart has cost.
struct Restart {
    /// From SIGTERM to the exit.
    stop: Duration,
    /// From the start of the process until it is ready.
    start: Duration,
    /// The peak memory of the process that has exited, in bytes.
    peak_memory: u64,
}

fn run(flags: &Flags) -> Result {
    let options = Options::read(flags, 1_000_000)?;
    let start = Instant::now();
    eprintln!("starting the instances, and creating {} sessions", options.sessions);
    let mut instances = Instances::on_devts(options.scratch(), Some(options.sessions + SPARE_CAPACITY))?;
    let cookies = instances.fill(options.sessions, Duration::ZERO)?.concat();
    println!("{} sessions, with a cluster key and data directories\n", options.sessions);
    println!(
        "| Phase | Requests | Failed | Longest read | Longest write | Stop | Time to ready | Peak memory |"
    );
    println!("|---|---:|---:|---:|---:|---:|---:|---:|");

    let users = Users::start(instances.ports.iter().copied(), cookies)?;
    let mut failed = 0;
    for restarted in std::iter::once(None).chain((0..INSTANCES).map(Some)) {
        instances.process_ids().try_for_each(reset_peak_memory)?;
        let phase =
            restarted.map_or("No restart".into(), |index| format!("Restart of instance {}", index + 1));
        eprintln!("measuring: {phase}");
        let restart = restarted.map(|index| restart(&mut instances, index)).transpose()?;
        sleep(SETTLE);
        let tally = users.take_tally();
        failed += tally.failed;
        print_row(&phase, &tally, restart.as_ref(), &instances)?;
    }
    // A request that is stuck would otherwise never be counted.
    failed += users.stop().failed;
    eprintln!("measured in {:.0} s", start.elapsed().as_secs_f64());
    if failed > 0 { Err(format!("{failed} requests have failed").into()) } else { Ok(()) }
}

fn restart(instances: &mut Instances, index: usize) -> Result<Restart> {
    let process = &mut instances.fleet[index];
    let signalled = Instant::now();
    process.signal("TERM")?;
    let mut peak = 0;
    while process.exit_status().is_none() {
        if signalled.elapsed() > TIMEOUT {
            return Err(format!("an instance has not exited within {TIMEOUT:?} of SIGTERM").into());
        }
        // The status of a process that is exiting no longer lists its memory.
        peak = peak_memory(process.id()).unwrap_or(peak);
        sleep(POLL_INTERVAL);
    }
    let stop = signalled.elapsed();
    process.wait_for_success()?;
    let started = Instant::now();
    instances.fleet.restart(index)?;
    instances.wait_until_ready(index)?;
    Ok(Restart { stop, start: started.elapsed(), peak_memory: peak })
}

fn print_row(phase: &str, tally: &Tally, restart: Option<&Restart>, instances: &Instances) -> Result {
    let mut peak = restart.map_or(0, |restart| restart.peak_memory);
    for process in instances.process_ids() {
        peak = peak.max(peak_memory(process).map_err(|error| format!("an instance has exited: {error}"))?);
    }
    let milliseconds = |time: Duration| thousands(time.as_secs_f64() * 1e3);
    let seconds =
        |time: Option<Duration>| time.map_or(String::new(), |time| format!("{:.1} s", time.as_secs_f64()));
    println!(
        "| {phase} | {} | {} | {} ms | {} ms | {} | {} | {} MiB |",
        thousands(tally.requests as f64),
        thousands(tally.failed as f64),
        milliseconds(tally.longest_read),
        milliseconds(tally.longest_write),
        seconds(restart.map(|restart| restart.stop)),
        seconds(restart.map(|restart| restart.start)),
        thousands((peak >> 20) as f64),
    );
    Ok(())
}
