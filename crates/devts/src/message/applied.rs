//! The built-in request with which an emitter finds out whether a member has applied its events.
//!
//! Its types are encoded with postcard, so changing any of them requires a new version of the request.

use crate::message::event::Event;
use serde::{Deserialize, Serialize};

/// Queries the outcome of the requester's events `first..=last`. Its size is independent of their number.
///
/// The request can overtake those events, so the member holds it until they have arrived. It responds with
/// `None` if that takes long, and the requester retries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppliedQuery {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The types of the events that are waited for, as indexes into the requester's type table.
    pub(crate) types: Vec<u16>,
}

impl Event for AppliedQuery {
    const NAME: &'static str = "devts.applied";
    const BACKGROUND: bool = true;
    type Reply = Option<AppliedReport>;
}

/// The exceptions among the queried events. The member has applied all others.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppliedReport {
    /// The queried types for which the member has no handler.
    pub(crate) unhandled: Vec<u16>,
    pub(crate) unapplied: Vec<Unapplied>,
}

/// Consecutive events that a member has not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unapplied {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) cause: UnappliedCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UnappliedCause {
    /// The handler returned an error or panicked, or the event could not be decoded.
    Failed,
    Gap,
    /// Some of the events were not applied, and the member cannot tell which.
    Unknown,
    /// Only 0.1.6 sends this, and it counts as `Unknown`. The variant is part of the schema on the wire.
    Running,
}

/// An event that this node has emitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Emitted {
    pub(crate) number: u64,
    pub(crate) ty: u16,
}

impl AppliedQuery {
    pub(crate) fn new(event: Emitted) -> AppliedQuery {
        AppliedQuery { first: event.number, last: event.number, types: vec![event.ty] }
    }

    pub(crate) fn add(&mut self, event: Emitted) {
        self.first = self.first.min(event.number);
        self.last = self.last.max(event.number);
        if !self.types.contains(&event.ty) {
            self.types.push(event.ty);
        }
    }
}

impl AppliedReport {
    /// Returns why the event with this sequence number is not applied, or `None` if it is.
    pub(crate) fn cause(&self, number: u64) -> Option<UnappliedCause> {
        let range = self.unapplied.iter().find(|range| (range.first..=range.last).contains(&number));
        range.map(|range| range.cause)
    }
}
