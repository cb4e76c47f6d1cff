//! Compares two runs with the same random seed and describes where they diverge.

use std::fmt;
use std::sync::Arc;

use super::line::{Line, Name, Seconds, What};
use super::lines::Lines;

/// The number of common lines to show before the first difference.
const CONTEXT_LINES: u64 = 2;
/// The number of lines of each run to show, starting at the first difference.
const DIFFERING_LINES: usize = 3;

/// Compares a run in progress with a completed run.
#[derive(Debug)]
pub(super) struct Comparison {
    first: Arc<Lines>,
    divergence: Option<Divergence>,
}

/// The first difference, and the following lines of the second run.
#[derive(Debug)]
struct Divergence {
    index: u64,
    second: Vec<Line>,
}

impl Comparison {
    pub(super) fn new(first: Arc<Lines>) -> Comparison {
        Comparison { first, divergence: None }
    }

    pub(super) fn record(&mut self, index: u64, line: Line) {
        if let Some(divergence) = &mut self.divergence {
            if divergence.second.len() < DIFFERING_LINES {
                divergence.second.push(line);
            }
            return;
        }
        let same = match self.first.get(index) {
            Some(first) => *first == line,
            None => !self.first.is_whole(), // the line was not stored, so rely on the final hash
        };
        if !same {
            self.divergence = Some(Divergence { index, second: vec![line] });
        }
    }

    pub(super) fn difference(&self, len: u64, hash: u64) -> Option<Difference> {
        match &self.divergence {
            Some(divergence) => Some(self.difference_at(divergence.index, divergence.second.clone(), len)),
            None if len < self.first.kept() => Some(self.difference_at(len, Vec::new(), len)),
            None if (len, hash) != (self.first.len(), self.first.hash()) => {
                Some(Difference { beyond: true, ..self.difference_at(self.first.kept(), Vec::new(), len) })
            }
            None => None,
        }
    }

    fn difference_at(&self, index: u64, second: Vec<Line>, len: u64) -> Difference {
        Difference {
            index,
            before: self.first.before(index, CONTEXT_LINES),
            first: self.first.from(index, DIFFERING_LINES as u64),
            second,
            lengths: [self.first.len(), len],
            beyond: false,
        }
    }
}

/// The point at which two runs with the same random seed diverge.
///
/// A difference means that the run depends on something other than the seed. The `Display` output lists the
/// usual causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The index of the first line that differs.
    pub index: u64,
    /// The last two common lines.
    pub before: Vec<Line>,
    /// Up to three lines of the first run, starting at `index`. Empty if that run had already finished.
    pub first: Vec<Line>,
    /// Up to three lines of the second run, starting at `index`. Empty if that run had already finished.
    pub second: Vec<Line>,
    /// The number of lines of each run.
    pub lengths: [u64; 2],
    /// Whether the runs diverge only after the stored lines. If so, `index` is the first line that was not
    /// stored.
    pub beyond: bool,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.beyond {
            self.head_beyond(f)?
        } else {
            self.head(f)?
        }
        write!(f, "{} {CAUSES}", self.diagnosis())
    }
}

const CAUSES: &str = "The usual causes are iterating over a HashMap or HashSet, SystemTime or Instant, unseeded random \
numbers, and threads: use BTreeMap or BTreeSet, cx.now(), cx.random() and cx.spawn() instead.";

impl Difference {
    fn head_beyond(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.lengths;
        writeln!(
            f,
            "two runs of one seed differ after line {} of the trace, which is the last stored line.",
            self.index
        )?;
        writeln!(f, "The traces have {first} and {second} lines. Store more lines to see the difference.")
    }

    fn head(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = [self.first.first(), self.second.first()].into_iter().flatten().map(|line| line.at);
        let line = self.index + 1;
        match times.min() {
            Some(at) => writeln!(
                f,
                "two runs of one seed differ at {} of virtual time (line {line} of the trace):",
                Seconds(at)
            )?,
            None => writeln!(f, "two runs of one seed differ at line {line} of the trace:")?,
        }
        for line in &self.before {
            writeln!(f, "    both        {line}")?;
        }
        for (name, lines) in [("first run ", &self.first), ("second run", &self.second)] {
            match lines.split_first() {
                None => writeln!(f, "  > {name}  ended here")?,
                Some((line, after)) => {
                    writeln!(f, "  > {name}  {line}")?;
                    for line in after {
                        writeln!(f, "    {name}  {line}")?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether the two differing lines have the same timestamp.
    fn same_time(&self) -> bool {
        self.first.first().map(|line| line.at) == self.second.first().map(|line| line.at)
    }

    /// Describes what the two differing lines reveal about the cause.
    fn diagnosis(&self) -> String {
        let first = self.first.first();
        let second = self.second.first();
        let machine = [second, first].into_iter().flatten().find_map(|line| line.what.machine());
        let place =
            machine.map_or("Something".to_string(), |machine| format!("Something on {}", Name(machine)));
        let seen = match (first.map(|line| &line.what), second.map(|line| &line.what)) {
            (
                Some(What::Write { machine, to, len, .. }),
                Some(What::Write { machine: m, to: t, len: l, .. }),
            ) if (machine, to, len) == (m, t, l) && self.same_time() => {
                " (both runs wrote the same number of bytes to the same peer, but the content differs)"
            }
            (Some(a), Some(b)) if a == b => " (the same event occurred at a different time)",
            _ => "",
        };
        format!("{place} is not determined by the seed{seen}.")
    }
}
