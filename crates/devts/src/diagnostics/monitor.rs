//! Reports facts about a node to an observer, which only the simulator has.

use crate::Undeliverable;
use crate::members::member::PeerEvent;
use devts_proto::claim::Vector;
use devts_proto::{Life, NodeId};
use std::fmt::Debug;

/// Receives facts about a node when they happen, without a lock held. It must neither wait nor panic.
pub(crate) trait Observer: Debug + Send + Sync {
    /// The node has joined as `life`. Events of others up to `baseline` will not be delivered.
    fn joined(&self, _life: Life, _baseline: &Vector) {}
    /// An event was accepted, with the number `seq`.
    fn emitted(&self, _seq: u64) {}
    /// These events of a peer were handled. Events that were already in the state are not reported.
    fn handled(&self, _origin: Life, _first: u64, _last: u64) {}
    /// These events are lost. The `gap` hook is called next.
    fn gap(&self, _origin: Life, _first: u64, _last: u64) {}
    /// These events are missing in the state with which the node began. The `gap` hook is called next.
    fn state_gap(&self, _origin: Life, _first: u64, _last: u64) {}
    /// A snapshot was restored: the state now contains the events up to this vector, and no others.
    fn restored(&self, _vector: &Vector) {}
    /// A member changed.
    fn member(&self, _event: &PeerEvent) {}
    /// An accepted send cannot be delivered.
    fn undeliverable(&self, _to: NodeId, _name: &str, _why: Undeliverable) {}
    /// The node has stopped. Not reported if the runtime ended before.
    fn stopped(&self) {}
}

/// Observes nothing.
#[derive(Debug)]
pub(crate) struct Nobody;

impl Observer for Nobody {}

/// Sees the node after each turn, if somebody observes it.
pub(crate) type Turns<N> = Option<Box<dyn FnMut(&N) + Send>>;
