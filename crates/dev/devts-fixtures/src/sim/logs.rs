//! Captures log output for assertions: all lines from stores and about rejected events, and all warnings and
//! errors.

use log::{Level, LevelFilter, Log, Metadata, Record};
use std::sync::{Mutex, Once};
use std::thread::ThreadId;

static LINES: Mutex<Vec<(ThreadId, String)>> = Mutex::new(Vec::new());

struct Lines;

impl Log for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "devts::store"
            || metadata.target() == "devts::node"
            || metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            LINES.lock().unwrap().push((this_thread(), format!("{} {}", record.level(), record.args())));
        }
    }

    fn flush(&self) {}
}

#[expect(clippy::disallowed_methods, reason = "the thread id separates the logs of parallel tests")]
fn this_thread() -> ThreadId {
    std::thread::current().id()
}

/// Starts capturing, and clears the lines of this thread. Each simulation runs on its own thread.
pub fn capture() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        log::set_logger(&Lines).unwrap();
        log::set_max_level(LevelFilter::Info);
    });
    LINES.lock().unwrap().retain(|(thread, _)| *thread != this_thread());
}

/// Returns whether any thread has logged a line that contains `text`.
pub fn contain(text: &str) -> bool {
    LINES.lock().unwrap().iter().any(|(_, line)| line.contains(text))
}

/// Counts the lines that this thread has logged and that contain `text`.
pub fn count(text: &str) -> usize {
    lines(text).len()
}

/// Returns the lines that this thread has logged and that contain `text`.
pub fn lines(text: &str) -> Vec<String> {
    let lines = LINES.lock().unwrap();
    let matching = lines.iter().filter(|(thread, line)| *thread == this_thread() && line.contains(text));
    matching.map(|(_, line)| line.clone()).collect()
}
