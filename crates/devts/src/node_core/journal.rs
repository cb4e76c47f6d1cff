//! How a node responds to the progress and the failures of its journal writer.

use super::{Cause, Core};
use crate::data::writer::WriterHost;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use devts_rt::Runtime;
use log::Level;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The retry delay after a failed checkpoint.
const CHECKPOINT_RETRY: Duration = Duration::from_secs(60);

impl WriterHost for Core {
    fn runtime(&self) -> &Arc<dyn Runtime> {
        &self.runtime
    }

    fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    fn log_changed(&self) {
        self.driver.wake();
    }

    fn write_failed(&self, error: &io::Error) {
        self.log_line(Level::Error, "devts", format_args!("stopping: cannot write to the disk: {error}"));
        self.stop(Cause::Data(error.to_string()));
        self.set_stop_error(Cause::Data(error.to_string())); // in case the node was already stopping
    }

    fn disk_full_changed(&self, is_full: bool) {
        self.command(Command::DiskFullChanged);
        if is_full {
            let line = "the disk is full: this node cannot emit events until space is freed";
            self.log_line(Level::Error, "devts", line);
        } else {
            self.log_line(Level::Info, "devts", "the disk has free space again");
            self.request_checkpoint();
        }
    }

    fn request_checkpoint(&self) {
        self.mailbox.push(Item::Store);
    }

    /// Logs that the state could not be persisted.
    ///
    /// During shutdown there will be no retry, so the error is also returned from the node's `stop`, unless
    /// replaying the log reproduces all changes.
    fn checkpoint_failed(&self, why: &str) {
        let text = format!("cannot store the state: {why}");
        let has_events = self.log.as_ref().is_some_and(|log| log.has_handled_events());
        if self.is_stopping() && !(self.event_sourced.load(Relaxed) && has_events) {
            self.set_stop_error(Cause::Data(text.clone()));
        }
        self.log_problem(Level::Warn, "devts", "store", text);
    }

    /// Requests another checkpoint after [`CHECKPOINT_RETRY`].
    async fn retry_checkpoint(&self) {
        self.runtime.sleep(CHECKPOINT_RETRY).await;
        if let Some(log) = &self.log {
            log.set_incomplete();
            self.request_checkpoint();
        }
    }
}
