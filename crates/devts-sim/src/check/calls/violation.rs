//! Defines the violations that the checker for sends and requests reports.

use crate::check::LifeId;
use std::fmt;
use std::time::Duration;

/// A violated guarantee of sends or requests. Its `Display` output names the machines and messages involved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields match the parameters of the methods of `Calls`")]
pub enum Violation {
    /// A send arrived twice.
    Twice { from: LifeId, to: LifeId, number: u64 },
    /// A send arrived out of order.
    OutOfOrder { from: LifeId, to: LifeId, number: u64, after: u64 },
    /// A message arrived that was never sent.
    FromNowhere { from: LifeId, to: LifeId, number: u64 },
    /// A message that was never sent was reported as undeliverable.
    ToldFromNowhere { from: LifeId, to: LifeId, number: u64 },
    /// A send was reported as undeliverable twice.
    ToldTwice { from: LifeId, to: LifeId, number: u64 },
    /// A send's number was not greater than the previous send's. This is a bug in the recording code.
    Numbered { from: LifeId, to: LifeId, number: u64, after: u64 },
    /// A send between two running nodes was lost without being reported as undeliverable.
    Silence { from: LifeId, to: LifeId, number: u64 },
    /// Two requests have the same id. This is a bug in the recording code.
    AskedTwice { id: u64 },
    /// The handler of a request ran twice.
    RanTwice { id: u64, by: LifeId },
    /// A handler ran for a request that was never made.
    RanFromNowhere { id: u64 },
    /// A request completed twice.
    AnsweredTwice { id: u64, by: LifeId },
    /// A completion was recorded for a request that was never made.
    AnswerFromNowhere { id: u64 },
    /// The caller received a response although the handler never ran.
    RepliedUnrun { id: u64, by: LifeId },
    /// A request missed its deadline by more than the allowed slack.
    Late { id: u64, by: LifeId, at: Duration, late: Duration },
    /// A request never completed, although its deadline has passed.
    Unanswered { id: u64, by: LifeId, deadline: Duration },
    /// The number of additional violations that were not stored.
    More { count: u64 },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Violation::*;
        match self {
            Twice { from, to, number } => write!(f, "send {number} from {from} to {to} arrived twice"),
            OutOfOrder { from, to, number, after } => {
                write!(f, "send {number} from {from} to {to} arrived after {after}")
            }
            FromNowhere { from, to, number } => {
                write!(f, "send {number} from {from} to {to} arrived, but was never sent")
            }
            ToldFromNowhere { from, to, number } => {
                write!(f, "send {number} from {from} to {to} was reported undeliverable, but was never sent")
            }
            ToldTwice { from, to, number } => {
                write!(f, "send {number} from {from} to {to} was reported undeliverable twice")
            }
            Numbered { from, to, number, after } => {
                write!(
                    f,
                    "{from} gave a send to {to} the number {number} after {after}: numbers must increase"
                )
            }
            Silence { from, to, number } => {
                write!(f, "send {number} from {from} to {to} neither arrived nor was reported undeliverable")
            }
            AskedTwice { id } => write!(f, "two requests have the id {id}"),
            RanTwice { id, by } => write!(f, "request {id} of {by} ran twice"),
            RanFromNowhere { id } => write!(f, "request {id} ran, but was never made"),
            AnsweredTwice { id, by } => write!(f, "request {id} of {by} ended twice"),
            AnswerFromNowhere { id } => write!(f, "request {id} ended, but was never made"),
            RepliedUnrun { id, by } => write!(f, "request {id} of {by} was replied to, but never ran"),
            Late { id, by, at, late } => {
                let at = at.as_secs_f64();
                let late = late.as_secs_f64();
                write!(f, "request {id} of {by} ended at {at:.3}s, {late:.3}s after its deadline")
            }
            Unanswered { id, by, deadline } => {
                let deadline = deadline.as_secs_f64();
                write!(f, "request {id} of {by} never ended; its deadline was {deadline:.3}s")
            }
            More { count } => write!(f, "and {count} more violations"),
        }
    }
}
