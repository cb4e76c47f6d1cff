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

/// The limit of lines that wait for the logger. Further ones are left out, and counted.
const WAITING: usize = 1024;
/// How long a node that has stopped waits for the logger.
const LAST: Duration = Duration::from_secs(1);

/// The lines of a node that the logger does not have yet.
#[derive(Debug, Default)]
pub(crate) struct Lines(Arc<Mutex<Waiting>>);

#[derive(Debug, Default)]
struct Waiting {
    entries: VecDeque<Entry>,
    /// How many lines were left out since the last entry, and in all.
    missing: u64,
    dropped: u64,
    /// A [`Writer`] takes the entries.
    has_writer: bool,
}

#[derive(Debug)]
enum Entry {
    Line(Level, &'static str, String),
    /// A node has stopped, and waits until the logger has the lines before this.
    End(Sender<()>),
}

impl Waiting {
    fn add(&mut self, entry: Entry) {
        if self.entries.len() >= WAITING && matches!(entry, Entry::Line(..)) {
            (self.missing, self.dropped) = (self.missing + 1, self.dropped + 1);
        } else {
            self.note_missing();
            self.entries.push_back(entry);
        }
    }

    /// A line in place of those that were left out.
    fn note_missing(&mut self) {
        if self.missing > 0 {
            let text = format!("{} lines are missing here, because the logger took no more", self.missing);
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

/// Passes the lines on when it is dropped: by its thread, or by a runtime that ends before that.
struct Writer(Arc<Mutex<Waiting>>);

impl Drop for Writer {
    fn drop(&mut self) {
        let next = || lock(&self.0).next(); // the lock is free while the logger works
        while let Some(entry) = next() {
            match entry {
                Entry::Line(level, target, text) => {
                    // A logger that panics loses this line alone.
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

    /// Waits until the logger has all lines, since the process may end next.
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
    use super::{Entry, WAITING, Waiting};
    use log::Level;

    fn line(number: usize) -> Entry {
        Entry::Line(Level::Info, "devts", number.to_string())
    }

    #[test]
    fn lines_keep_their_order_and_those_left_out_are_counted_in_their_place() {
        let mut waiting = Waiting::default();
        (0..WAITING + 3).for_each(|number| waiting.add(line(number)));
        let mut lines = Vec::new();
        let mut take = |waiting: &mut Waiting, count: usize| {
            lines.extend(std::iter::from_fn(|| waiting.next()).take(count).map(|entry| match entry {
                Entry::Line(_, _, text) => text,
                Entry::End(_) => unreachable!("nobody stops"),
            }));
        };
        take(&mut waiting, 2);
        waiting.add(line(5000));
        take(&mut waiting, usize::MAX);
        let missing = "3 lines are missing here, because the logger took no more";
        let expected = (0..WAITING).map(|number| number.to_string());
        let expected: Vec<String> = expected.chain([missing.into(), "5000".into()]).collect();
        assert_eq!((lines, waiting.dropped, waiting.has_writer), (expected, 3, false));
    }
}
