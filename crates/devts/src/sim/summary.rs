//! Aggregates the counters of many runs and prints progress.

use super::execution::Outcome;
use super::failure::Broken;
use super::recorder::Counts;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

/// The interval between progress messages, depending on whether stderr is a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Totals over all runs of a test.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The sum of the counters of all runs.
    pub counts: Counts,
    /// The total virtual time of all runs.
    pub virtual_time: Duration,
    /// The wall-clock time that the test took.
    pub real_time: Duration,
    /// The total number of trace lines.
    pub lines: u64,
    sometimes: (BTreeSet<String>, BTreeSet<String>),
}

impl Summary {
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.counts += outcome.counts;
        self.virtual_time += outcome.time;
        self.lines += outcome.lines;
        self.sometimes.0.extend(outcome.sometimes.0.iter().cloned());
        self.sometimes.1.extend(outcome.sometimes.1.iter().cloned());
    }

    /// Returns an error if any `sometimes` condition never held.
    pub(crate) fn checked(self) -> Result<Summary, Broken> {
        let names: Vec<String> = self.sometimes.0.difference(&self.sometimes.1).cloned().collect();
        if names.is_empty() { Ok(self) } else { Err(Broken::Sometimes { names, seeds: self.seeds }) }
    }

    /// Returns the number of virtual seconds simulated per wall-clock second.
    pub fn speed(&self) -> f64 {
        self.virtual_time.as_secs_f64() / self.real_time.as_secs_f64().max(1e-9)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.virtual_time.as_secs_f64() / 60.0;
        let real = self.real_time.as_secs_f64();
        let counts = &self.counts;
        write!(
            f,
            "{} seeds, {minutes:.0} virtual minutes in {real:.1} s ({:.0} x): ",
            self.seeds,
            self.speed()
        )?;
        write!(f, "{} events emitted, {} handled, {} gaps, ", counts.emitted, counts.handled, counts.gaps)?;
        write!(f, "{} view changes, {} faults, {} starts", counts.views, counts.faults, counts.starts)
    }
}

/// Prints progress to stderr at regular intervals.
pub(crate) struct Progress {
    count: u64,
    started: Instant,
    printed_at: Instant,
    is_terminal: bool,
}

impl Progress {
    pub(crate) fn new(count: u64) -> Progress {
        let now = Instant::now();
        Progress { count, started: now, printed_at: now, is_terminal: stderr().is_terminal() }
    }

    pub(crate) fn show(&mut self, summary: &Summary) {
        let interval = if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        if self.printed_at.elapsed() < interval {
            return;
        }
        self.printed_at = Instant::now();
        let line = format!(
            "devts: {} of {} seeds, {:.0} s",
            summary.seeds,
            self.count,
            self.started.elapsed().as_secs_f64()
        );
        let (before, after) = if self.is_terminal { ("\r", "\x1b[K") } else { ("", "\n") };
        print(&format!("{before}{line}{after}"));
    }

    /// Clears the progress line and returns the elapsed time.
    pub(crate) fn end(self) -> Duration {
        if self.is_terminal && self.printed_at > self.started {
            print("\r\x1b[K");
        }
        self.started.elapsed()
    }
}

/// Writes directly to stderr, bypassing the test harness's output capture. Errors are ignored.
fn print(text: &str) {
    let mut stderr = stderr();
    let _ = stderr.write_all(text.as_bytes()).and_then(|()| stderr.flush());
}
