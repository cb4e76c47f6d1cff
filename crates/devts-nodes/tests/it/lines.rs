//! The log lines of stores in this process, and all warnings and errors.

use log::{Level, LevelFilter, Log, Metadata, Record};
use std::sync::{Mutex, Once};
use std::thread::ThreadId;

static LINES: Mutex<Vec<(ThreadId, String)>> = Mutex::new(Vec::new());

struct Lines;

impl Log for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("devts_nodes::store") || metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            LINES.lock().unwrap().push((this_thread(), format!("{} {}", record.level(), record.args())));
        }
    }

    fn flush(&self) {}
}

#[expect(clippy::disallowed_methods, reason = "the lines of tests that run side by side are told apart")]
fn this_thread() -> ThreadId {
    std::thread::current().id()
}

/// Begins to keep the lines, and forgets those of this thread. Each simulated run has a thread of its own.
pub(crate) fn keep() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        log::set_logger(&Lines).unwrap();
        log::set_max_level(LevelFilter::Info);
    });
    LINES.lock().unwrap().retain(|(thread, _)| *thread != this_thread());
}

/// Whether a line has this text.
pub(crate) fn contain(text: &str) -> bool {
    LINES.lock().unwrap().iter().any(|(_, line)| line.contains(text))
}

/// How many lines of this thread have this text.
pub(crate) fn here(text: &str) -> usize {
    let lines = LINES.lock().unwrap();
    lines.iter().filter(|(thread, line)| *thread == this_thread() && line.contains(text)).count()
}
