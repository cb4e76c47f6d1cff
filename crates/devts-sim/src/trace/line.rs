//! Defines the lines of a trace and their text format.

use std::fmt;

/// A placeholder machine index for activity that does not belong to any machine.
pub const NOBODY: u16 = u16::MAX;

/// The event that a trace line records.
///
/// `machine`, `to`, `about` and `origin` are machine indexes starting at 0, and are displayed as n1, n2 and
/// so on. `boot` counts the starts on a machine, from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum What {
    /// A task was polled. `machine` can be [`NOBODY`](crate::NOBODY).
    Poll { task: u32, machine: u16 },
    /// Bytes were written to a stream.
    Write {
        machine: u16,
        to: u16,
        len: u32,
        /// The [`hash_bytes`](crate::hash_bytes) of the data.
        hash: u64,
    },
    /// A fault was applied. Contains the fault in the syntax of a plan.
    Fault(Box<str>),
    /// A note added by the test.
    Note {
        /// The machine that the note is about, or [`NOBODY`].
        machine: u16,
        text: Box<str>,
    },
    /// A node emitted an event.
    Emitted { machine: u16, boot: u16, seq: u64 },
    /// A node handled `count` consecutive events, at least one.
    Handled { machine: u16, origin: u16, origin_boot: u16, first: u64, count: u32 },
    /// A node was notified of a gap: it will never receive these events.
    Gap { machine: u16, origin: u16, origin_boot: u16, first: u64, last: u64 },
    /// A node joined.
    Joined { machine: u16, boot: u16 },
    /// A node stopped, either on its own or because of a fault.
    Stopped { machine: u16, boot: u16 },
    /// The view of a node changed.
    Member { machine: u16, about: u16, change: Change },
    /// The run failed.
    Failed(Box<str>),
}

/// A change to a member's status in a node's view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The member was added to the view.
    Joined,
    /// The member updated its info.
    Updated,
    /// The member left the cluster.
    Left,
    /// The member was declared failed.
    Failed,
    /// A failed member returned without a restart.
    Rejoined,
    /// The member is suspected, and may be declared failed.
    Suspect,
}

impl What {
    /// Returns `true` for high-level events, that is, for anything other than a task poll or a stream write.
    ///
    /// ```
    /// use devts_sim::What;
    ///
    /// assert!(What::Emitted { machine: 0, boot: 1, seq: 1 }.is_fact());
    /// assert!(!What::Poll { task: 1, machine: 0 }.is_fact());
    /// ```
    pub fn is_fact(&self) -> bool {
        !matches!(self, What::Poll { .. } | What::Write { .. })
    }

    /// Returns the machine on which the event occurred, if any.
    ///
    /// ```
    /// use devts_sim::{NOBODY, What};
    ///
    /// assert_eq!(What::Poll { task: 1, machine: 3 }.machine(), Some(3));
    /// assert_eq!(What::Poll { task: 1, machine: NOBODY }.machine(), None);
    /// ```
    pub fn machine(&self) -> Option<u16> {
        let machine = match *self {
            What::Poll { machine, .. }
            | What::Write { machine, .. }
            | What::Note { machine, .. }
            | What::Emitted { machine, .. }
            | What::Handled { machine, .. }
            | What::Gap { machine, .. }
            | What::Joined { machine, .. }
            | What::Stopped { machine, .. }
            | What::Member { machine, .. } => machine,
            What::Fault(_) | What::Failed(_) => NOBODY,
        };
        (machine != NOBODY).then_some(machine)
    }

    /// Packs the event into three words for hashing. Strings are replaced by their hash and length.
    #[inline]
    pub(super) fn words(&self) -> [u64; 3] {
        let text = |kind, machine, text: &str| {
            [pack(kind, machine, 0, 0), super::hash_bytes(text.as_bytes()), text.len() as u64]
        };
        match *self {
            What::Poll { task, machine } => [pack(0, machine, 0, 0), u64::from(task), 0],
            What::Write { machine, to, len, hash } => [pack(1, machine, to, 0), u64::from(len), hash],
            What::Fault(ref content) => text(2, NOBODY, content),
            What::Note { machine, text: ref content } => text(3, machine, content),
            What::Emitted { machine, boot, seq } => [pack(4, machine, boot, 0), seq, 0],
            What::Handled { machine, origin, origin_boot, first, count } => {
                [pack(5, machine, origin, origin_boot), first, u64::from(count)]
            }
            What::Gap { machine, origin, origin_boot, first, last } => {
                [pack(6, machine, origin, origin_boot), first, last]
            }
            What::Joined { machine, boot } => [pack(7, machine, boot, 0), 0, 0],
            What::Stopped { machine, boot } => [pack(8, machine, boot, 0), 0, 0],
            What::Member { machine, about, change } => [pack(9, machine, about, change as u16), 0, 0],
            What::Failed(ref content) => text(10, NOBODY, content),
        }
    }
}

#[inline]
fn pack(kind: u16, a: u16, b: u16, c: u16) -> u64 {
    u64::from(kind) << 48 | u64::from(a) << 32 | u64::from(b) << 16 | u64::from(c)
}

/// A line of a trace, displayed as, for example, `12.345s n3 handled 17..19 of n1`.
///
/// ```
/// use devts_sim::{Change, Line, What};
///
/// let what = What::Member { machine: 2, about: 0, change: Change::Failed };
/// assert_eq!(Line { at: 61_500_000_000, what }.to_string(), "61.5s n3 sees that n1 failed");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The virtual time in nanoseconds.
    pub at: u64,
    /// The recorded event.
    pub what: What,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", Seconds(self.at), self.what)
    }
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            What::Poll { task, machine } => write!(f, "{} ran task {task}", Name(machine)),
            What::Write { machine, to, len, hash } => {
                write!(f, "{} gave {} {len} bytes (their hash {hash:016x})", Name(machine), Name(to))
            }
            What::Fault(ref text) => write!(f, "fault: {text}"),
            What::Note { machine: NOBODY, ref text } => write!(f, "note: {text}"),
            What::Note { machine, ref text } => write!(f, "{}: {text}", Name(machine)),
            What::Emitted { machine, boot, seq } => write!(f, "{} emitted {seq}", Life(machine, boot)),
            What::Handled { machine, origin, origin_boot, first, count } => {
                let last = first.saturating_add(u64::from(count).saturating_sub(1));
                write!(
                    f,
                    "{} handled {} of {}",
                    Name(machine),
                    SeqRange(first, last),
                    Life(origin, origin_boot)
                )
            }
            What::Gap { machine, origin, origin_boot, first, last } => {
                write!(
                    f,
                    "{} missed {} of {}",
                    Name(machine),
                    SeqRange(first, last),
                    Life(origin, origin_boot)
                )
            }
            What::Joined { machine, boot } => write!(f, "{} joined", Life(machine, boot)),
            What::Stopped { machine, boot } => write!(f, "{} stopped", Life(machine, boot)),
            What::Member { machine, about, change } => {
                write!(f, "{} sees that {} {}", Name(machine), Name(about), change.verb())
            }
            What::Failed(ref text) => write!(f, "failed: {text}"),
        }
    }
}

impl Change {
    /// Returns a verb phrase to follow the member's name, such as `joined` or `is suspect`.
    ///
    /// ```
    /// assert_eq!(devts_sim::Change::Rejoined.verb(), "rejoined");
    /// ```
    pub fn verb(self) -> &'static str {
        match self {
            Change::Joined => "joined",
            Change::Updated => "changed",
            Change::Left => "left",
            Change::Failed => "failed",
            Change::Rejoined => "rejoined",
            Change::Suspect => "is suspect",
        }
    }
}

/// Formats a machine index as n1, n2 and so on.
pub(super) struct Name(pub(super) u16);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            NOBODY => f.write_str("no machine"),
            number => write!(f, "n{}", u32::from(number) + 1),
        }
    }
}

/// Formats a machine, followed by its start number if it has been restarted.
struct Life(u16, u16);

impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            0 | 1 => Name(self.0).fmt(f),
            boot => write!(f, "{} (start {boot})", Name(self.0)),
        }
    }
}

/// An inclusive range of sequence numbers.
struct SeqRange(u64, u64);

impl fmt::Display for SeqRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == self.1 { write!(f, "{}", self.0) } else { write!(f, "{}..{}", self.0, self.1) }
    }
}

/// Formats nanoseconds as seconds without trailing zeros.
pub(super) struct Seconds(pub(super) u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraction = format!("{:09}", self.0 % 1_000_000_000);
        let whole = self.0 / 1_000_000_000;
        match fraction.trim_end_matches('0') {
            "" => write!(f, "{whole}s"),
            digits => write!(f, "{whole}.{digits}s"),
        }
    }
}
