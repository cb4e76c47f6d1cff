//! Reports the progress of a long step to the callback of [`Backups::on_progress`].

use super::client::{Backups, LOG_TARGET};
use devts::__private::format_file_size;
use devts::toolkit::log_line;
use log::Level;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The time between two reports. A shorter step reports nothing.
pub(super) const INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Callback(pub(super) Arc<dyn Fn(&str) + Send + Sync>);

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Callback")
    }
}

impl Backups {
    /// Logs a warning, and also shows it to an operator who follows the progress.
    pub(super) fn warn(&self, text: &str) {
        log_line(&self.cluster, Level::Warn, LOG_TARGET, text);
        if let Some(Callback(report)) = &self.progress {
            report(text);
        }
    }
}

/// The progress of one step.
pub(super) struct Progress<'a> {
    client: &'a Backups,
    step: String,
    due: Duration,
}

impl Progress<'_> {
    pub(super) fn start(client: &Backups, step: String) -> Progress<'_> {
        Progress { client, step, due: client.cluster.now() + INTERVAL }
    }

    /// Reports the number of bytes that are done, if a report is due.
    pub(super) fn report(&mut self, done: u64, estimated_total: Option<u64>) {
        let now = self.client.cluster.now();
        let Some(Callback(report)) = self.client.progress.as_ref().filter(|_| now >= self.due) else {
            return;
        };
        self.due = now + INTERVAL;
        match estimated_total.filter(|total| *total >= done) {
            _ if done == 0 => report(&self.step),
            Some(total) => report(&format!(
                "{}: {} of about {}",
                self.step,
                format_file_size(done),
                format_file_size(total)
            )),
            None => report(&format!("{}: {}", self.step, format_file_size(done))),
        }
    }
}
