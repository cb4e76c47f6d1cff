//! [`Part`], the interface that a part implements.

use super::handle::PartHandle;
use crate::api::cluster::Cluster;
use crate::error::Result;
use crate::members::member::PeerEvent;
use crate::message::event::Event;
use devts_proto::Life;

/// A field of a node with its own handlers and hooks, which run in the node's turns.
///
/// The wire name of each of its events is prefixed with the name under which the part is registered, so a
/// node can have several parts of one type.
///
/// # Examples
///
/// A part that learns the load of the other members:
///
/// ```
/// use devts::membership::Life;
/// use devts::parts::{Part, PartEvents, PartHandle};
/// use std::collections::BTreeMap;
///
/// #[derive(Clone, serde::Serialize, serde::Deserialize, devts::Event)]
/// #[event("report")] // `worker.load.report` on the wire
/// struct Report(u32);
///
/// #[derive(Default)]
/// struct Load {
///     own: u32,
///     others: BTreeMap<Life, u32>,
/// }
///
/// impl Part for Load {
///     fn events(on: &mut impl PartEvents<Self>) {
///         on.event(|load, Report(value), from, _| _ = load.others.insert(from, value));
///     }
///
///     fn tick(&mut self, handle: &PartHandle<Self>) {
///         handle.send_to_peers(Report(self.own));
///         self.others.retain(|life, _| handle.is_peer(*life));
///     }
/// }
///
/// struct Worker {
///     load: Load,
/// }
///
/// #[devts::node("worker", parts(load = "worker.load"))]
/// impl devts::Node for Worker {}
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a part",
    label = "not a part",
    note = "use a type from `devts::parts`, such as `Owned` or `Broadcast`, or implement `Part`"
)]
pub trait Part: Sized + Send + 'static {
    /// Registers a handler for each event that the part sends. Called once, at startup.
    fn events(on: &mut impl PartEvents<Self>);

    /// Called before the node's first turn. Until it has joined, a node with
    /// [`Builder::data`](crate::Builder::data) runs its handlers for stored events, and those may use the
    /// part.
    fn starting(&mut self, cluster: &Cluster) {
        let _ = cluster;
    }

    /// Called before the node's own [`joined`](crate::Node::joined) hook, and before any handler of the part.
    /// Keep a clone of `handle` if the part's own methods need to send events.
    ///
    /// # Errors
    ///
    /// If this hook fails, the node stops and `join` returns the error.
    fn joined(&mut self, handle: &PartHandle<Self>) -> impl Future<Output = Result> + Send {
        let _ = handle;
        async { Ok(()) }
    }

    /// Called before the node's own [`peer`](crate::Node::peer) hook when a member of the same kind joins,
    /// changes, leaves, fails or rejoins.
    fn peer(&mut self, event: &PeerEvent, handle: &PartHandle<Self>) {
        let _ = (event, handle);
    }

    /// Called once per second.
    fn tick(&mut self, handle: &PartHandle<Self>) {
        let _ = handle;
    }

    /// Called after the node's own [`stopping`](crate::Node::stopping) hook.
    fn stopping(&mut self, handle: &PartHandle<Self>) {
        let _ = handle;
    }
}

/// The table in which [`Part::events`] registers the handlers of part `P`.
pub trait PartEvents<P> {
    /// Registers the handler for `E`, including the older versions that `E` accepts. The handler gets the
    /// event and its sender, and returns the reply.
    fn event<E: Event>(&mut self, handler: fn(&mut P, E, Life, &PartHandle<P>) -> E::Reply);
}
