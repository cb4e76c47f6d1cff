//! Defines the violations that the delivery checker reports.

use crate::check::LifeId;
use std::fmt;

/// A violated delivery guarantee. Its `Display` output names the machines and sequence numbers involved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields match the parameters of the methods of `Delivery`")]
pub enum Violation {
    /// The receiver handled an event that it had already handled, restored from a snapshot or seen reported
    /// as a gap, or that predates its join.
    Twice { receiver: LifeId, origin: LifeId, number: u64, known: u64 },
    /// Events were skipped without a gap being reported. `came` is `true` if an event followed the skipped
    /// range, and `false` if a gap did.
    OutOfOrder { receiver: LifeId, origin: LifeId, number: u64, after: u64, came: bool },
    /// Events that were never emitted were handled or reported as a gap.
    FromNowhere { receiver: LifeId, origin: LifeId, first: u64, last: u64, emitted: u64, came: bool },
    /// A baseline or a restored state contains events that were never emitted.
    VectorFromNowhere { receiver: LifeId, origin: LifeId, last: u64, emitted: u64 },
    /// A gap contains events that the receiver already had.
    GapOfKnown { receiver: LifeId, origin: LifeId, first: u64, last: u64, known: u64 },
    /// A gap was reported in a run that allows none.
    GapForbidden { receiver: LifeId, origin: LifeId, first: u64, last: u64 },
    /// A gap's last sequence number is lower than its first.
    EmptyGap { receiver: LifeId, origin: LifeId, first: u64, last: u64 },
    /// A process was active after it had stopped.
    AfterStop { life: LifeId, what: String },
    /// A process was active before it had joined.
    BeforeJoining { life: LifeId, what: String },
    /// A process is alive at the end of the run but never joined.
    NeverJoined { receiver: LifeId },
    /// A process joined twice.
    JoinedTwice { receiver: LifeId },
    /// An origin's sequence numbers are not consecutive.
    Numbered { origin: LifeId, number: u64, after: u64 },
    /// At the end of the run, a live receiver has neither handled these events from a live origin nor been
    /// notified of a gap.
    Lost { receiver: LifeId, origin: LifeId, first: u64, last: u64 },
    /// At the end of the run, two receivers disagree on the events of an origin that has stopped.
    Disagree { origin: LifeId, receiver: LifeId, last: u64, other: LifeId, most: u64 },
    /// The number of additional violations that were not stored.
    More { count: u64 },
}

/// A range that prints as `7` or `7..8`.
struct Range(u64, u64);

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Range(first, last) if first == last => write!(f, "{first}"),
            Range(first, last) => write!(f, "{first}..{last}"),
        }
    }
}

/// Formats the sequence numbers from 1 up to the given number.
struct UpTo(u64);

impl fmt::Display for UpTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("nothing"),
            1 => f.write_str("1 only"),
            last => write!(f, "1..{last}"),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Violation::*;
        match self {
            Twice { receiver, origin, number, known } => write!(
                f,
                "{receiver} handled {number} of {origin}, but had everything up to {known}: handled, restored, reported as \
                 a gap, or older than its join"
            ),
            OutOfOrder { receiver, origin, number, after, came } => {
                let did = if *came { "handled" } else { "got a gap from" };
                let missing = Range(after + 1, number - 1);
                let are = if after + 2 == *number { "is" } else { "are" };
                write!(
                    f,
                    "{receiver} {did} {number} of {origin} after {after}: {missing} {are} missing, without a gap"
                )
            }
            FromNowhere { receiver, origin, first, last, emitted, came } => {
                let did = if *came { "handled" } else { "got a gap for" };
                let range = Range(*first, *last);
                let emitted = UpTo(*emitted);
                write!(f, "{receiver} {did} {range} of {origin}, which has emitted {emitted}")
            }
            VectorFromNowhere { receiver, origin, last, emitted } => {
                let known = Range(1, *last);
                let emitted = UpTo(*emitted);
                write!(f, "{receiver} restored a state with {known} of {origin}, which has emitted {emitted}")
            }
            GapOfKnown { receiver, origin, first, last, known } => {
                let range = Range(*first, *last);
                write!(f, "{receiver} got a gap for {range} of {origin}, but had everything up to {known}")
            }
            GapForbidden { receiver, origin, first, last } => {
                let range = Range(*first, *last);
                write!(f, "{receiver} got a gap for {range} of {origin}, but this run allows none")
            }
            EmptyGap { receiver, origin, first, last } => {
                write!(
                    f,
                    "{receiver} got a gap of {origin} that ends before it starts: from {first} to {last}"
                )
            }
            AfterStop { life, what } => write!(f, "{life} {what} after it had stopped"),
            BeforeJoining { life, what } => write!(f, "{life} {what} before it had joined"),
            NeverJoined { receiver } => write!(f, "{receiver} is alive, but never joined"),
            JoinedTwice { receiver } => write!(f, "{receiver} joined twice in one life"),
            Numbered { origin, number, after } => {
                write!(f, "{origin} gave an event the number {number} after {after}, not {}", after + 1)
            }
            Lost { receiver, origin, first, last } => {
                let range = Range(*first, *last);
                let them = if first == last { "it" } else { "them" };
                write!(f, "{receiver} never got {range} of {origin}, nor a gap for {them}")
            }
            Disagree { origin, receiver, last, other, most } => {
                let last = UpTo(*last);
                let most = UpTo(*most);
                write!(
                    f,
                    "{origin} has ended, and of its events {receiver} has {last}, but {other} has {most}"
                )
            }
            More { count } => write!(f, "and {count} more violations"),
        }
    }
}
