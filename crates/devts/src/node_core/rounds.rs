//! The state that the concurrent `everywhere` calls of a node share. `api::everywhere::rounds` runs the
//! rounds.

use super::latecomers::Latecomers;
use crate::message::applied::{AppliedQuery, AppliedReport};
use crate::sync::oneshot::{Receiver, Sender};
use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use std::sync::{Arc, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// Is closed when the latest round has completed or was cancelled.
    pub(crate) latest: Option<Receiver<()>>,
    /// The round that is waiting to start.
    pub(crate) next: Option<NextRound>,
    pub(crate) latecomers: Latecomers,
}

#[derive(Debug)]
pub(crate) struct NextRound {
    pub(crate) query: AppliedQuery,
    pub(crate) responses: Arc<Responses>,
    /// One sender for each caller, which is dropped when the round completes.
    pub(crate) callers: Vec<Sender<()>>,
}

/// The responses to a round so far. A caller that times out finds here which members are missing.
pub(crate) type Responses = Mutex<SortedMap<Life, Response>>;

/// The result of querying one member.
#[derive(Debug)]
pub(crate) enum Response {
    Report(AppliedReport),
    /// The member has left, failed or restarted.
    Gone,
    Unsupported,
    /// This node has stopped.
    Stopped,
}
