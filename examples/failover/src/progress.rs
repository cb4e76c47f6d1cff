//! The counters and the log of steps that the terminal and the page show.

use serde::Serialize;
use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, Write};
use std::time::Instant;
use tokio::sync::watch;

/// How many lines of the narrative the page shows.
const LINES: usize = 6;

#[derive(Clone, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) acknowledged: u64,
    /// The writes that were retried because an attempt had an unknown outcome.
    pub(crate) retried: u64,
    /// The acknowledged writes that have been read back from every instance.
    pub(crate) found: u64,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// Whether a failover has completed and no other has been requested, so that a visitor may start one.
    pub(crate) is_idle: bool,
    narrative: VecDeque<String>,
}

/// A handle to the shared [`Report`].
#[derive(Clone)]
pub(crate) struct Progress {
    report: watch::Sender<Report>,
    started: Instant,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress { report: watch::Sender::default(), started: Instant::now() }
    }
}

impl Progress {
    pub(crate) fn report(&self) -> Report {
        self.report.borrow().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Report)) {
        self.report.send_modify(change);
    }

    pub(crate) async fn wait_until(&self, condition: impl FnMut(&Report) -> bool) {
        self.report.subscribe().wait_for(condition).await.expect("`self` has a sender");
    }

    /// Adds a line to the terminal and to the page.
    pub(crate) fn narrate(&self, text: impl Display) {
        let line = format!("{:5.1} s  {text}", self.started.elapsed().as_secs_f64());
        print(&line);
        self.update(|report| {
            if report.narrative.len() == LINES {
                report.narrative.pop_front();
            }
            report.narrative.push_back(line);
        });
    }
}

/// Prints a line. Unlike `println!`, it does not panic if stdout is closed.
pub(crate) fn print(line: impl Display) {
    _ = writeln!(io::stdout(), "{line}");
}
