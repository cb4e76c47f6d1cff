//! The queue between a node and the logger. A logger can block, as a terminal does after Ctrl-S, and must not
//! stall the node, so a blocking thread drains the queue.

use crate::diagnostics::stats::{Queue, Unit};
use crate::sync::oneshot::{Sender, oneshot};
use crate::sync::{lock, within};
use devts_rt::Runtime;
use log::Level;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The maximum number of queued lines. Further lines are dropped and counted.
const WAITING: usize = 1024;
/// How long a stopped node waits for the queue to be flushed.
const LAST: Duration = Duration::from_secs(1);

/// A node's queue of log lines.
#[derive(Debug, Default)]
pub(crate) struct Lines(Arc<Mutex<LineQueue>>);

#[derive(Debug, Default)]
struct LineQueue {
    entries: VecDeque<Entry>,
    /// The number of lines dropped since the last entry. `dropped` is the total.
    missing: u64,
    dropped: u64,
    /// Whether a [`Writer`] is draining the queue.
    has_writer: bool,
}

#[derive(Debug)]
enum Entry {
    Line(Level, &'static str, String),
    /// A flush marker. The sender is notified once all earlier lines have been logged.
    End(Sender<()>),
}

impl LineQueue {
    fn add(&mut self, entry: Entry) {
        if self.entries.len() >= WAITING && matches!(entry, Entry::Line(..)) {
            (self.missing, self.dropped) = (self.missing + 1, self.dropped + 1);
        } else {
            self.note_missing();
            self.entries.push_back(entry);
        }
    }

    /// Queues a line that says how many lines were dropped.
    fn note_missing(&mut self) {
        if self.missing > 0 {
            let text =
                format!("{} log lines were dropped because the logger could not keep up", self.missing);
            self.entries.push_back(Entry::Line(Level::Warn, "devts", text));
            self.missing = 0;
        }
    }

    fn next(&mut self) -> Option<Entry> {
        if self.entries.is_empty() {
            self.note_missing();
        }
        let next = self.entries.pop_front();
        self.has_writer = next.is_some();
        next
    }
}

/// Writes the queued lines to the logger when it is dropped. Doing the work in `drop` ensures that the lines
/// are logged even if the runtime shuts down and discards the closure that owns this value.
struct Writer(Arc<Mutex<LineQueue>>);

impl Drop for Writer {
    fn drop(&mut self) {
        let next = || lock(&self.0).next(); // the lock is not held while the logger runs
        while let Some(entry) = next() {
            match entry {
                Entry::Line(level, target, text) => {
                    // If the logger panics, only this line is lost.
                    let _ = catch_unwind(AssertUnwindSafe(|| log::log!(target: target, level, "{text}")));
                }
                Entry::End(node) => node.send(()),
            }
        }
    }
}

impl Lines {
    /// Queues a line, or drops it if the queue is full.
    pub(crate) fn push(&self, runtime: &dyn Runtime, level: Level, target: &'static str, text: String) {
        self.add_entry(runtime, Entry::Line(level, target, text));
    }

    fn add_entry(&self, runtime: &dyn Runtime, entry: Entry) {
        let waiting = &self.0;
        let mut locked = lock(waiting);
        locked.add(entry);
        let has_writer = std::mem::replace(&mut locked.has_writer, true);
        drop(locked);
        if !has_writer {
            let writer = Writer(waiting.clone());
            runtime.logging(Box::new(move || drop(writer)));
        }
    }

    /// Waits until all queued lines have been logged, because the process may be about to exit.
    pub(crate) async fn flush(&self, runtime: &dyn Runtime) {
        if lock(&self.0).has_writer {
            let (end, ended) = oneshot();
            self.add_entry(runtime, Entry::End(end));
            within(runtime, LAST, ended).await;
        }
    }

    pub(crate) fn queue(&self) -> Queue {
        let waiting = lock(&self.0);
        Queue::new("log", Unit::Items, Some(WAITING), [waiting.entries.len()]).dropped(waiting.dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, LineQueue, WAITING};
    use log::Level;

    fn line(number: usize) -> Entry {
        Entry::Line(Level::Info, "devts", number.to_string())
    }

    #[test]
    fn dropped_lines_are_replaced_by_a_count_in_order() {
        let mut waiting = LineQueue::default();
        (0..WAITING + 3).for_each(|number| waiting.add(line(number)));
        let mut lines = Vec::new();
        let mut take = |waiting: &mut LineQueue, count: usize| {
            lines.extend(std::iter::from_fn(|| waiting.next()).take(count).map(|entry| match entry {
                Entry::Line(_, _, text) => text,
                Entry::End(_) => unreachable!("no flush was requested"),
            }));
        };
        take(&mut waiting, 2);
        waiting.add(line(5000));
        take(&mut waiting, usize::MAX);
        let missing = "3 log lines were dropped because the logger could not keep up";
        let expected = (0..WAITING).map(|number| number.to_string());
        let expected: Vec<String> = expected.chain([missing.into(), "5000".into()]).collect();
        assert_eq!((lines, waiting.dropped, waiting.has_writer), (expected, 3, false));
    }
}
