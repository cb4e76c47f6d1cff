//! Instrumentation hooks through which the simulator observes a node.

use crate::members::member::PeerEvent;
use devts_proto::claim::Vector;
use devts_proto::engine::Undeliverable;
use devts_proto::{Life, NodeId};
use std::fmt::Debug;

/// Callbacks for what happens inside a node. They are called without a lock held, and must neither block nor
/// panic.
pub(crate) trait Observer: Debug + Send + Sync {
    /// The node has chosen its id, and has not contacted a peer yet.
    fn starting(&self, _id: NodeId) {}
    /// The node has joined as `life`. Events of peers up to `baseline` will not be delivered.
    fn joined(&self, _life: Life, _baseline: &Vector) {}
    /// The node has emitted the event with sequence number `seq`.
    fn emitted(&self, _seq: u64) {}
    /// These events of a peer were handled. Events that were already in the state are not reported.
    fn handled(&self, _origin: Life, _first: u64, _last: u64) {}
    /// The events of a peer up to `last` were skipped, because the node has no use for them.
    fn skipped(&self, _origin: Life, _last: u64) {}
    /// These events are lost. The `gap` hook is called next.
    fn gap(&self, _origin: Life, _first: u64, _last: u64) {}
    /// These events are missing from a restored or merged state. The `gap` hook is called next.
    fn state_gap(&self, _origin: Life, _first: u64, _last: u64) {}
    /// A snapshot was restored. The state's version vector is now exactly `vector`.
    fn restored(&self, _vector: &Vector) {}
    /// The membership has changed.
    fn member(&self, _event: &PeerEvent) {}
    /// An accepted send cannot be delivered.
    fn undeliverable(&self, _to: NodeId, _name: &str, _why: Undeliverable) {}
    /// The node has stopped. Not reported if the runtime shut down first.
    fn stopped(&self) {}
}

/// The observer that is used outside of the simulator. It does nothing.
#[derive(Debug)]
pub(crate) struct NoopObserver;

impl Observer for NoopObserver {}

/// An optional callback that inspects the node after each handler, hook or closure has run.
pub(crate) type Turns<N> = Option<Box<dyn FnMut(&N) + Send>>;
