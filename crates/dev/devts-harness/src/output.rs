//! Captures stdout or stderr of a child as lines of text, and waits for lines.

use crate::{Child, Result};
use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The number of lines of each stream that an error shows.
pub(crate) const TAIL: usize = 50;

/// Stdout or stderr of a [`Child`].
///
/// There are two ways to read it. [`lines`](Self::lines) and the `wait_` methods search all unconsumed lines,
/// so the order of the calls does not matter. [`next_line`](Self::next_line), [`skip_to`](Self::skip_to) and
/// [`rest`](Self::rest) consume lines in order, which also frees their memory.
///
/// A wait fails after the child's timeout, or as soon as the stream is closed without the expected line.
#[derive(Clone, Copy, Debug)]
pub struct Output<'a> {
    pub(crate) child: &'a Child,
    pub(crate) capture: &'a Capture,
}

impl Output<'_> {
    /// Returns the unconsumed lines that have arrived so far.
    pub fn lines(self) -> Vec<String> {
        self.capture.lock().unconsumed().to_vec()
    }

    /// Returns whether an unconsumed line contains `text`.
    pub fn contains(self, text: &str) -> bool {
        self.capture.lock().unconsumed().iter().any(|line| line.contains(text))
    }

    /// Waits for a line that contains `text`, and returns the first one.
    pub fn wait_for_line(self, text: &str) -> Result<String> {
        self.wait_for(&format!("{text:?}"), |lines| lines.iter().find(|line| line.contains(text)).cloned())
    }

    /// Calls `find` with all unconsumed lines whenever more arrive, and returns its first value.
    pub fn wait_for<T>(self, what: &str, mut find: impl FnMut(&[String]) -> Option<T>) -> Result<T> {
        self.wait(self.child.timeout(), what, |state| find(state.unconsumed()))
    }

    /// Waits for the next line and consumes it.
    pub fn next_line(self) -> Result<String> {
        self.wait(self.child.timeout(), "the next line", State::consume)
    }

    /// Like [`next_line`](Self::next_line), but with a deadline, and returns `None` at the end of the stream.
    ///
    /// After the deadline it fails even if a line is available. A loop over the lines of a child that keeps
    /// printing would otherwise never time out.
    pub fn next_line_before(self, deadline: Instant) -> Result<Option<String>> {
        let Some(remaining) = deadline.checked_duration_since(Instant::now()) else {
            return Err(self.child.error(format!("timed out reading {}", self.capture.name)));
        };
        self.wait(remaining, "the next line", |state| match state.consume() {
            Some(line) => Some(Some(line)),
            None => state.is_closed.then_some(None),
        })
    }

    /// Consumes the next line if it has already arrived.
    pub fn try_next_line(self) -> Option<String> {
        self.capture.lock().consume()
    }

    /// Consumes lines up to and including the next one that contains `text`, and returns that line.
    pub fn skip_to(self, text: &str) -> Result<String> {
        self.wait(self.child.timeout(), &format!("{text:?}"), |state| {
            std::iter::from_fn(|| state.consume()).find(|line| line.contains(text))
        })
    }

    /// Waits until the stream is closed, also by all processes that inherited it, and consumes all lines.
    pub fn rest(self) -> Result<Vec<String>> {
        self.wait(self.child.timeout(), "the end", |state| {
            state.is_closed.then(|| std::iter::from_fn(|| state.consume()).collect())
        })
    }

    fn wait<T>(
        self,
        timeout: Duration,
        what: &str,
        mut find: impl FnMut(&mut State) -> Option<T>,
    ) -> Result<T> {
        let start = Instant::now();
        let stream = self.capture.name;
        let mut state = self.capture.lock();
        let failure = loop {
            if let Some(found) = find(&mut state) {
                return Ok(found);
            }
            if state.is_closed {
                break format!("{stream} was closed before {what}");
            }
            let Some(remaining) = timeout.checked_sub(start.elapsed()) else {
                break format!("timed out after {timeout:?} waiting for {what} on {stream}");
            };
            state =
                self.capture.changed.wait_timeout(state, remaining).unwrap_or_else(PoisonError::into_inner).0;
        };
        let is_closed = state.is_closed;
        drop(state);
        if is_closed {
            // The child has probably exited, and the other stream may be about to say why.
            self.child.drain_output();
        }
        Err(self.child.error(failure))
    }
}

/// The lines of one stream, which a thread appends to.
#[derive(Debug)]
pub(crate) struct Capture {
    name: &'static str,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<String>,
    /// How many of `lines` are consumed. The latest of them are kept for error messages.
    consumed: usize,
    is_closed: bool,
}

impl State {
    fn unconsumed(&self) -> &[String] {
        &self.lines[self.consumed..]
    }

    fn consume(&mut self) -> Option<String> {
        let line = self.unconsumed().first()?.clone();
        self.consumed += 1;
        // Waiting until half of the lines can go keeps the cost per line constant.
        if self.consumed > TAIL + self.lines.len() / 2 {
            self.lines.drain(..self.consumed - TAIL);
            self.consumed = TAIL;
        }
        Some(line)
    }
}

impl Capture {
    /// Starts to read `pipe`. Without a pipe, the stream is empty and closed.
    pub(crate) fn start(name: &'static str, pipe: Option<impl Read + Send + 'static>) -> Arc<Capture> {
        Capture::start_until(name, pipe, None)
    }

    /// Like [`start`](Self::start), but closes the pipe after the first line that contains `last`.
    pub(crate) fn start_until(
        name: &'static str,
        pipe: Option<impl Read + Send + 'static>,
        last: Option<String>,
    ) -> Arc<Capture> {
        let state = Mutex::new(State { is_closed: pipe.is_none(), ..State::default() });
        let capture = Arc::new(Capture { name, state, changed: Condvar::new() });
        if let Some(pipe) = pipe {
            let capture = capture.clone();
            thread::spawn(move || capture.read_lines(pipe, last.as_deref()));
        }
        capture
    }

    fn read_lines(&self, pipe: impl Read, last: Option<&str>) {
        for bytes in BufReader::new(pipe).split(b'\n').map_while(std::io::Result::ok) {
            let line = String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(&bytes)).into_owned();
            let is_last = last.is_some_and(|last| line.contains(last));
            self.lock().lines.push(line);
            self.changed.notify_all();
            if is_last {
                break;
            }
        }
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Waits until the stream is closed, for at most `timeout`.
    pub(crate) fn drain(&self, timeout: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), timeout, |state| !state.is_closed));
    }

    /// Formats the last `count` lines under a heading, or nothing if there are no lines.
    pub(crate) fn tail(&self, count: usize) -> String {
        match self.lock().lines.as_slice() {
            [] => String::new(),
            lines => {
                format!("\n--- {}\n{}", self.name, lines[lines.len().saturating_sub(count)..].join("\n"))
            }
        }
    }

    /// Ignores poisoning: an assertion may fail in the closure of a wait, and the log is printed after that.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::child::tests::shell;

    #[test]
    fn searching_keeps_lines_and_skipping_consumes_them() {
        let child = shell("echo one; echo two; echo three; printf 'four\\377'");
        let stdout = child.stdout();
        assert_eq!(stdout.wait_for_line("thr").unwrap(), "three");
        assert_eq!(stdout.next_line().unwrap(), "one");
        assert_eq!(stdout.skip_to("thr").unwrap(), "three");
        assert!(!stdout.contains("two"));
        assert_eq!(stdout.rest().unwrap(), ["four\u{fffd}"]);
        assert_eq!(stdout.next_line_before(Instant::now() + crate::TIMEOUT).unwrap(), None);
    }

    #[test]
    fn wait_fails_with_the_output_when_the_stream_is_closed() {
        let child = shell("echo the disk is full >&2");
        child.stderr().wait_for_line("full").unwrap();
        let error = child.stdout().wait_for_line("ready").unwrap_err().to_string();
        assert!(
            error.ends_with("stdout was closed before \"ready\"\n--- stderr\nthe disk is full"),
            "{error}"
        );
    }

    #[test]
    fn wait_for_a_silent_child_times_out() {
        let child = shell("read line").with_timeout(Duration::from_millis(10));
        assert!(child.stdout().next_line().unwrap_err().to_string().contains("timed out"));
    }

    #[test]
    fn deadline_applies_even_if_a_line_is_available() {
        let deadline = Instant::now();
        let child = shell("echo one");
        child.stdout().wait_for_line("one").unwrap();
        assert!(child.stdout().next_line_before(deadline).is_err());
    }

    #[test]
    fn consumed_lines_are_freed_except_for_the_tail() {
        let lines: Vec<String> = (0..10_000).map(|number| number.to_string()).collect();
        let mut state = State { lines: lines.clone(), ..State::default() };
        assert!(std::iter::from_fn(|| state.consume()).eq(lines));
        assert!((TAIL..=2 * TAIL + 1).contains(&state.lines.len()), "{}", state.lines.len());
    }
}
