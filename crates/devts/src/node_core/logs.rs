//! Logging on behalf of a node: lines start with the node's name and go through
//! [`crate::diagnostics::logging`].

use super::Core;
use crate::diagnostics::logging::problems::INTERVAL;
use crate::diagnostics::why::{Fact, What};
use log::Level;
use std::fmt::Display;
use std::time::Duration;

impl Core {
    /// Logs a line about this node, without waiting for the logger.
    pub(crate) fn log_line(&self, level: Level, target: &'static str, text: impl Display) {
        if log::log_enabled!(target: target, level) {
            self.lines.push(&*self.runtime, level, target, format!("{self}: {text}"));
        }
    }

    /// Waits until all queued lines have been passed to the logger, so that none is lost if the process
    /// exits.
    pub(crate) async fn flush_log(&self) {
        self.lines.flush(&*self.runtime).await;
    }

    /// Logs a problem at most once per hour for each `kind`. Repeats are logged at debug level, and counted
    /// in a later summary.
    pub(crate) fn log_problem(&self, level: Level, target: &'static str, kind: &str, text: impl Display) {
        let text = text.to_string();
        let is_first = self.problems.add(self.runtime.now(), (level, target, kind.to_owned()), &text);
        self.log_line(if is_first { level } else { Level::Debug }, target, &text);
    }

    /// Returns the problems of the last hour.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Fact> {
        let now = self.runtime.now();
        let fact = move |(at, text)| Fact { ago: now.saturating_sub(at), what: What::Warned(text) };
        self.problems.last().into_iter().map(fact)
    }

    /// Logs the hourly summary of each repeated problem.
    pub(crate) fn log_repeated(&self) {
        self.log_due(INTERVAL);
    }

    /// Logs all outstanding summaries. Called when the node has stopped.
    pub(crate) fn log_last_repeated(&self) {
        self.log_due(Duration::ZERO);
    }

    fn log_due(&self, interval: Duration) {
        for (level, target, text) in self.problems.take_due(self.runtime.now(), interval) {
            self.log_line(level, target, &text);
        }
    }
}
