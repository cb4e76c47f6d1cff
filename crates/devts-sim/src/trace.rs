//! Records the trace of a run. Every line is hashed, and can optionally be stored or compared with an earlier
//! run.

mod compare;
mod hash;
mod line;
mod lines;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use compare::Comparison;
use hash::RollingHash;

pub use compare::Difference;
pub use hash::hash_bytes;
pub use line::{Change, Line, NOBODY, What};
pub use lines::Lines;

/// The default number of lines that a trace stores. Each line takes 32 bytes.
pub const KEPT_LINES: usize = 20_000_000;

/// What a [`Trace`] does with its lines, besides hashing them.
#[derive(Clone, Debug, Default)]
pub enum Mode {
    /// Only hashes the lines.
    #[default]
    Hash,
    /// Stores the first `n` lines. After that, stores up to `n` more lines, skipping polls and writes (see
    /// [`What::is_fact`]).
    Keep(usize),
    /// Compares the lines with those of an earlier run and records the first difference.
    Compare(Arc<Lines>),
}

impl Mode {
    /// Returns a mode that stores up to [`KEPT_LINES`] lines.
    pub fn keep() -> Mode {
        Mode::Keep(KEPT_LINES)
    }
}

/// The trace of one run.
///
/// ```
/// use devts_sim::{Mode, Trace, What};
///
/// let run = |mode, number| {
///     let mut trace = Trace::new(mode);
///     trace.record(0, What::Joined { machine: 0, boot: 1 });
///     trace.record(12_345_000_000, What::Emitted { machine: 0, boot: 1, seq: number });
///     trace
/// };
/// let first = run(Mode::keep(), 17);
/// assert_eq!(first.hash(), run(Mode::Hash, 17).hash());
/// assert_eq!(first.lines().last().unwrap().to_string(), "12.345s n1 emitted 17");
///
/// let second = run(Mode::Compare(first.into_lines()), 18);
/// let difference = second.difference().unwrap();
/// assert_eq!(difference.index, 1);
/// assert!(difference.to_string().contains("n1 emitted 18"));
/// ```
#[derive(Debug)]
pub struct Trace {
    hash: RollingHash,
    len: u64,
    storage: Storage,
}

#[derive(Debug)]
enum Storage {
    Nothing,
    All(Box<Lines>),
    Compared(Box<Comparison>),
}

impl Trace {
    /// Creates an empty trace.
    pub fn new(mode: Mode) -> Trace {
        let storage = match mode {
            Mode::Hash => Storage::Nothing,
            Mode::Keep(bound) => Storage::All(Box::new(Lines::new(bound))),
            Mode::Compare(first) => Storage::Compared(Box::new(Comparison::new(first))),
        };
        Trace { hash: RollingHash::default(), len: 0, storage }
    }

    /// Adds a line. `at` is the virtual time in nanoseconds.
    #[inline]
    pub fn record(&mut self, at: u64, what: What) {
        self.hash.line(at, &what);
        let index = self.len;
        self.len += 1;
        match &mut self.storage {
            Storage::Nothing => {}
            Storage::All(lines) => lines.push(Line { at, what }),
            Storage::Compared(comparison) => comparison.record(index, Line { at, what }),
        }
    }

    /// Returns the hash of all lines recorded so far. Identical traces have the same hash, and collisions are
    /// very unlikely.
    pub fn hash(&self) -> u64 {
        self.hash.value(self.len)
    }

    /// Returns the number of lines recorded so far.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns `true` if no lines have been recorded.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates over the stored lines, oldest first. Yields nothing unless the mode is [`Mode::Keep`].
    pub fn lines(&self) -> impl Iterator<Item = &Line> {
        match &self.storage {
            Storage::All(lines) => Some(lines.iter()),
            _ => None,
        }
        .into_iter()
        .flatten()
    }

    /// Consumes the trace and returns its stored lines, for rendering a timeline or for comparison with
    /// another run.
    pub fn into_lines(self) -> Arc<Lines> {
        let len = self.len;
        let hash = self.hash();
        let mut lines = match self.storage {
            Storage::All(lines) => *lines,
            _ => Lines::new(0),
        };
        lines.end(len, hash);
        Arc::new(lines)
    }

    /// Returns the first difference from the earlier run. Call this after the run has finished.
    ///
    /// Returns `None` if the traces are identical or the mode is not [`Mode::Compare`].
    pub fn difference(&self) -> Option<Difference> {
        match &self.storage {
            Storage::Compared(comparison) => comparison.difference(self.len, self.hash()),
            _ => None,
        }
    }
}
