//! Stores the lines of a trace, up to a limit.

use super::line::Line;

/// The stored lines of a run, together with the length and hash of its full trace.
///
/// All lines are stored up to the limit. Beyond it, polls and writes are dropped.
#[derive(Debug)]
pub struct Lines {
    bound: usize,
    kept: Vec<Line>,
    beyond: Vec<Line>,
    len: u64,
    hash: u64,
}

impl Lines {
    pub(super) fn new(bound: usize) -> Lines {
        Lines { bound, kept: Vec::new(), beyond: Vec::new(), len: 0, hash: 0 }
    }

    pub(super) fn push(&mut self, line: Line) {
        if self.kept.len() < self.bound {
            self.kept.push(line);
        } else if line.what.is_fact() && self.beyond.len() < self.bound {
            self.beyond.push(line);
        }
    }

    pub(super) fn end(&mut self, len: u64, hash: u64) {
        self.len = len;
        self.hash = hash;
    }

    /// Iterates over the stored lines, oldest first.
    ///
    /// ```
    /// use devts_sim::{Mode, Trace, What};
    ///
    /// let mut trace = Trace::new(Mode::Keep(1));
    /// trace.record(0, What::Poll { task: 0, machine: 0 });
    /// trace.record(1, What::Poll { task: 1, machine: 0 });
    /// trace.record(2, What::Stopped { machine: 0, boot: 1 });
    /// let lines = trace.into_lines();
    /// // The second poll is beyond the limit, so it was dropped.
    /// assert_eq!(lines.iter().map(|line| line.at).collect::<Vec<_>>(), [0, 2]);
    /// assert!(!lines.is_whole());
    /// assert_eq!(lines.len(), 3);
    /// ```
    pub fn iter(&self) -> impl Iterator<Item = &Line> {
        self.kept.iter().chain(&self.beyond)
    }

    /// Returns the line at `index`, or `None` if the index is beyond the limit or the end of the trace.
    pub fn get(&self, index: u64) -> Option<&Line> {
        self.kept.get(usize::try_from(index).ok()?)
    }

    /// Returns the total number of lines, including those that were not stored.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns `true` if the trace was empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns `true` if the whole trace fit within the limit.
    pub fn is_whole(&self) -> bool {
        self.kept() == self.len
    }

    /// Returns the hash of the full trace, which equals [`Trace::hash`](crate::Trace::hash) at the end of the
    /// run.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the length of the prefix of the trace that was stored completely.
    pub(super) fn kept(&self) -> u64 {
        self.kept.len() as u64
    }

    /// Returns up to `count` lines that precede `index`.
    pub(super) fn before(&self, index: u64, count: u64) -> Vec<Line> {
        (index.saturating_sub(count)..index).filter_map(|i| self.get(i).cloned()).collect()
    }

    /// Returns up to `count` lines starting at `index`.
    pub(super) fn from(&self, index: u64, count: u64) -> Vec<Line> {
        (index..index.saturating_add(count)).filter_map(|i| self.get(i).cloned()).collect()
    }
}
