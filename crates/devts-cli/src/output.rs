//! Writes text and JSON output. Colours are used only on terminals.

use crate::failure::Failure;
use crate::terminal;
use anstyle::{AnsiColor, Style};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use std::fmt::Display;
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

/// The maximum number of lines to buffer for a slow reader.
const QUEUE_CAPACITY: usize = 4096;

pub(crate) const BOLD: Style = Style::new().bold();
pub(crate) const GOOD: Style = AnsiColor::Green.on_default();
pub(crate) const WARNING: Style = AnsiColor::Yellow.on_default();
pub(crate) const BAD: Style = AnsiColor::Red.on_default();

/// Prints `text` followed by a newline. `anstream` strips the colours if stdout is not a terminal.
pub(crate) fn line(text: impl Display) -> Result<(), Failure> {
    let mut out = anstream::stdout().lock();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Prints a value as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    line(as_json(value)?)
}

/// Serializes a value as JSON. JSON allows a literal DEL character, but `anstream` would strip it, so it is
/// escaped.
fn as_json(value: &impl Serialize) -> serde_json::Result<String> {
    let mut json = Vec::new();
    value.serialize(&mut Serializer::with_formatter(&mut json, SafeIntegers))?;
    Ok(String::from_utf8(json).expect("JSON is UTF-8").replace('\u{7f}', "\\u007f"))
}

/// A JSON formatter that writes large integers as strings, because `jq` and JavaScript would round them.
struct SafeIntegers;

/// The largest integer that is safe to represent as an `f64` (JavaScript's `Number.MAX_SAFE_INTEGER`).
const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;

impl Formatter for SafeIntegers {
    fn write_u64<W: ?Sized + Write>(&mut self, writer: &mut W, value: u64) -> io::Result<()> {
        if value <= MAX_SAFE_INTEGER { write!(writer, "{value}") } else { write!(writer, "\"{value}\"") }
    }

    fn write_i64<W: ?Sized + Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        if value.unsigned_abs() <= MAX_SAFE_INTEGER {
            write!(writer, "{value}")
        } else {
            write!(writer, "\"{value}\"")
        }
    }
}

/// A line queued for the printer thread.
struct QueuedLine {
    /// The number of lines dropped just before this one because the queue was full.
    dropped_before: u64,
    text: String,
    is_note: bool,
}

/// Prints streaming output on a background thread.
///
/// Lines are dropped if the reader cannot keep up. Blocking instead would stall the guest, which would apply
/// backpressure to the whole cluster.
pub(crate) struct Lines {
    json: bool,
    queue: SyncSender<QueuedLine>,
    /// The number of lines dropped since the last line was queued.
    skipped: Arc<Mutex<u64>>,
    /// The write error that stopped the printer thread.
    failure: Arc<Mutex<Option<Failure>>>,
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for the next line. If the queue is empty, first reports any lines that were dropped after the last
/// one.
fn next(items: &Receiver<QueuedLine>, skipped: &Mutex<u64>) -> Option<QueuedLine> {
    let mut skipped = lock(skipped); // holding the lock keeps producers from adding lines
    if let Ok(item) = items.try_recv() {
        return Some(item);
    }
    let dropped_before = std::mem::take(&mut *skipped);
    drop(skipped);
    report_dropped(dropped_before);
    items.recv().ok()
}

fn report_dropped(count: u64) {
    if count > 0 {
        note(format!("{count} lines were dropped because the output is being read too slowly"));
    }
}

impl Lines {
    pub(crate) fn new(json: bool) -> Lines {
        let (queue, items) = sync_channel(QUEUE_CAPACITY);
        let skipped = Arc::new(Mutex::new(0));
        let failure = Arc::new(Mutex::new(None));
        let dropped = skipped.clone();
        let why = failure.clone();
        thread::spawn(move || {
            while let Some(item) = next(&items, &dropped) {
                report_dropped(item.dropped_before);
                if item.is_note {
                    note(item.text);
                } else if let Err(failure) = line(item.text) {
                    *lock(&why) = Some(failure);
                    return;
                }
            }
        });
        Lines { json, queue, skipped, failure }
    }

    /// Prints a value as text or as JSON.
    pub(crate) fn print(&self, value: &(impl Serialize + Display)) {
        let json = || as_json(value).expect("output types always serialize to JSON");
        self.add(if self.json { json() } else { value.to_string() }, false);
    }

    /// Prints a note to stderr, in order with the surrounding lines.
    pub(crate) fn note(&self, text: impl Display) {
        self.add(text.to_string(), true);
    }

    fn add(&self, text: String, is_note: bool) {
        let mut skipped = lock(&self.skipped);
        match self.queue.try_send(QueuedLine { dropped_before: *skipped, text, is_note }) {
            Ok(()) => *skipped = 0,
            Err(_) => *skipped += 1,
        }
    }

    /// Returns the reason why no more lines can be printed, if any. Detects a closed stdout even without a
    /// write.
    pub(crate) fn failure(&self) -> Option<Failure> {
        lock(&self.failure).take().or_else(|| terminal::is_stdout_closed().then(Failure::closed))
    }
}

/// Prints a message to stderr.
pub(crate) fn note(text: impl Display) {
    // If stderr is closed, there is nowhere to report that.
    let _ = writeln!(io::stderr(), "devts: {}", printable(&text.to_string()));
}

/// Reports that the subscription is in place, so that a script can wait for it before it writes.
pub(crate) fn note_watching() {
    note("watching");
}

/// Escapes all control characters, so that the text cannot move the cursor or span several lines.
pub(crate) fn one_line(text: &str) -> String {
    escape(text, char::is_control)
}

/// Escapes all control characters except newlines and tabs.
pub(crate) fn printable(text: &str) -> String {
    escape(text, |c| c.is_control() && !matches!(c, '\n' | '\t'))
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> String {
    let escaped = |c: char| if is_escaped(c) { c.escape_default().to_string() } else { c.to_string() };
    text.chars().map(escaped).collect()
}

/// Formats a byte count in B, KiB or MiB.
pub(crate) fn bytes(count: f64) -> String {
    match count {
        ..1024.0 => format!("{count:.0} B"),
        ..1_048_576.0 => format!("{:.1} KiB", count / 1024.0),
        _ => format!("{:.1} MiB", count / 1_048_576.0),
    }
}

/// Formats a duration for display.
pub(crate) fn format_duration(seconds: f64) -> String {
    let whole = seconds as u64;
    match whole {
        0..10 => format!("{seconds:.1} s"),
        10..60 => format!("{whole} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        _ => format!("{} h {} min", whole / 3600, whole / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::as_json;

    #[test]
    fn json_survives_ansi_stripping() {
        let json = as_json(&"a\u{7f}b").unwrap();
        assert_eq!(anstream::adapter::strip_str(&json).to_string(), json);
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), "a\u{7f}b");
    }

    #[test]
    fn json_encodes_large_integers_as_strings() {
        let exact = (1_u64 << 53) - 1;
        let numbers = [exact, exact + 1, u64::MAX];
        assert_eq!(
            as_json(&numbers).unwrap(),
            r#"[9007199254740991,"9007199254740992","18446744073709551615"]"#
        );
        assert_eq!(as_json(&[-1, i64::MIN]).unwrap(), r#"[-1,"-9223372036854775808"]"#);
    }
}
