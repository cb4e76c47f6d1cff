//! `killed TIME [RANDOM_SEED [DIRECTORY]]`: tests event delivery while real processes crash.
//!
//! Nine processes on smol and tokio emit events. At random moments, one or two of them are killed with
//! SIGKILL and replaced, and others are paused for seconds. Each process records what it emits and handles.
//! The exit code is 0 if no event was lost or handled twice, and every gap was reported.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- killed 5m
//! cargo run --release -p devts-rigs -- killed check DIRECTORY   # checks the records again
//! .ci/upgrade 5m   # some of the processes run this rig, built against the last release
//! ```

// The member processes and the checker are shared with the `chaos` example.
#[path = "../../../../../../../examples/chaos/check.rs"]
mod check;
#[path = "../../../../../../../examples/chaos/diary.rs"]
pub(crate) mod diary;
#[path = "../../../../../../../examples/chaos/member.rs"]
mod member;
#[path = "../../../../../../../examples/chaos/process.rs"]
mod process;
mod storm;

use crate::{RIG_VARIABLE, Rig};
use check::{Findings, check};
use devts::{Error, Result};
use devts_examples::{argument, run, say, time};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use storm::Storm;

pub(crate) const RIG: Rig = Rig { name: "killed", arguments: "TIME [RANDOM_SEED [DIRECTORY]]", main };

/// The timeout for all nodes to receive all events after the last fault. Unreachable members are redialled
/// every 5 s.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of violations to print.
const SHOWN: usize = 20;

fn main() -> ExitCode {
    if std::env::var_os(RIG_VARIABLE).is_some() {
        return run(member::live);
    }
    run(async |_| match std::env::args().nth(2).as_deref() {
        Some("check") => {
            let directory: PathBuf = argument(3, "DIRECTORY")?;
            show(&check(&directory)?, &directory)
        }
        _ => nine(),
    })
}

fn nine() -> Result {
    let time = time(&argument::<String>(2, "TIME")?)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let seed = std::env::args().nth(3).map_or(Ok(now.as_millis() as u64), |_| argument(3, "RANDOM_SEED"))?;
    let requested = std::env::args_os().nth(4).map(PathBuf::from);
    let directory =
        requested.clone().unwrap_or_else(|| std::env::temp_dir().join(format!("devts-killed-{seed}")));
    std::fs::create_dir_all(&directory)?;
    if std::fs::read_dir(&directory)?.next().is_some() {
        return Err(Error::msg(format!("{} is not empty", directory.display())));
    }
    say(format_args!("random seed {seed}, {time:?}; the records are in {}", directory.display()));

    let mut storm = Storm::new(&directory, seed)?;
    let start = Instant::now();
    let mut printed = 0;
    while start.elapsed() < time {
        storm.strike()?;
        let tenths = (10.0 * start.elapsed().as_secs_f64() / time.as_secs_f64()) as u32;
        if tenths > std::mem::replace(&mut printed, tenths) {
            say(format_args!("{:>4.0?}: {storm}", start.elapsed()));
        }
    }
    storm.calm()?;
    say("fault injection finished: all processes are resumed and stop emitting");
    let findings = settled(&directory, storm.living())?;
    say(format_args!("{storm}"));
    show(&findings, &directory)?;
    storm.end()?;
    if requested.is_none() {
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(())
}

/// Checks the processes' records repeatedly, and returns the findings once two checks have passed or
/// `TIMEOUT` has expired.
fn settled(directory: &Path, living: usize) -> Result<Findings> {
    let start = Instant::now();
    let mut well = false;
    loop {
        let mut findings = check(directory)?;
        if findings.resting < living {
            let resting = findings.resting;
            findings
                .wrong
                .push(format!("only {resting} of {living} processes have emitted all their events"));
        }
        let seen_well = findings.wrong.is_empty() && std::mem::replace(&mut well, true);
        if seen_well || start.elapsed() > TIMEOUT {
            return Ok(findings);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn show(findings: &Findings, directory: &Path) -> Result {
    say(findings);
    findings.wrong.iter().take(SHOWN).for_each(say);
    match findings.wrong.len() {
        0 => Ok(()),
        wrong => Err(Error::msg(format!("{wrong} violations found; see {}", directory.display()))),
    }
}
