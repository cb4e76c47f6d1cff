//! `Call`: a request that the node has taken from its inbox.

use super::inbox::Request;
use crate::error::StoreError;
use devts::membership::Life;

pub(crate) struct Call {
    pub(crate) request: Request,
    /// A random number that identifies the command in the Raft log.
    pub(crate) id: u64,
    /// The position of the call among those of this node.
    pub(crate) number: u64,
    /// Whether the call is urgent, or is ahead of an urgent one.
    pub(crate) never_pauses: bool,
    /// `None` until a peer may be unable to decode the command.
    pub(crate) confirmation: Option<Box<Confirmation>>,
}

/// The progress of asking the peers whether they can decode a command.
#[derive(Default)]
pub(crate) struct Confirmation {
    pub(crate) confirmed: Vec<Life>,
    pub(crate) pause: Option<Pause>,
    /// The error of the call if it times out now.
    pub(crate) error: Option<StoreError>,
    /// Whether the command belongs to an upgrade that has not settled. Later commands may overtake it.
    pub(crate) is_new: bool,
    /// Set once a peer has rejected a group of commands with this one in it.
    pub(crate) is_queried_alone: bool,
}

/// What has to happen before the next attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The peers respond, or the query times out.
    Query,
    /// The periodic turn of the node runs.
    Tick,
}

impl Confirmation {
    pub(crate) fn retry_later(&mut self, error: StoreError) {
        self.pause = Some(Pause::Tick);
        self.error = Some(error);
    }
}
