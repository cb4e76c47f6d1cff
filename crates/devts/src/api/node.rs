//! The interface that users implement: [`Node`] with its hooks, and [`Handler`] for each event.

use crate::api::context::Context;
use crate::api::reply::Deferred;
use crate::error::Result;
use crate::event_set::Gap;
use crate::members::member::PeerEvent;
use crate::message::event::Event;
use crate::message::rejected::Rejected;
use devts_rt::Disk;
use log::Level;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The state and behaviour of a cluster member.
///
/// Implement this trait with the [`#[devts::node("kind")]`](macro@crate::node) attribute, which generates
/// `kind` and `events`, or write the impl by hand. The other methods are optional *hooks*. By default,
/// [`Node::gap`] and [`Node::rejected`] log a warning, and the rest do nothing.
///
/// Handlers and hooks run one at a time, as [turns](crate#turns).
pub trait Node: Sized + Send + 'static {
    /// The default of [`Builder::events_from`](crate::Builder::events_from) for this type. `None` accepts
    /// every kind, as does a guest.
    ///
    /// Set it to `Some(&[])` in a reusable node that needs only the events of its replicas, so that its users
    /// do not have to remember the option.
    const EVENTS_FROM: Option<&'static [&'static str]> = None;

    /// Whether the state is the same in whichever order the events of different emitters are handled, even
    /// if they were emitted hours apart. This holds for a sum or a last-writer-wins map with timestamps, but
    /// not for a value that each event overwrites.
    ///
    /// If it is `true`, a node that restarts with its [data](crate::Builder::data) handles the events that it
    /// has missed instead of fetching a snapshot. Otherwise it does so only if its data is large and all of
    /// those events have the same emitter. Their handlers run before [`joined`](Node::joined).
    const EVENTS_COMMUTE: bool = false;

    /// Returns the name of this type of node, 1 to 255 bytes long. It is visible to all members, and nodes
    /// only exchange snapshots with nodes of the same kind.
    fn kind() -> &'static str;

    /// Registers the node's event handlers and state hooks. Called once, at startup.
    fn events(on: &mut crate::api::events::Events<Self>);

    /// Called once the node has joined the cluster and restored its state, before it handles new events.
    ///
    /// With [`Builder::data`](crate::Builder::data), this runs after the node has caught up, by replaying the
    /// events on its own disk and then handling those that it has missed, or restoring a snapshot.
    ///
    /// # Errors
    ///
    /// If this hook fails, the node stops and `join` returns the error.
    fn joined(&mut self, cx: &mut Context<Self>) -> impl Future<Output = Result> + Send {
        let _ = cx;
        async { Ok(()) }
    }

    /// Called when another member joins, changes, leaves, fails or rejoins, or turns out to have an
    /// incompatible event schema. [Guests](crate::Member::is_guest) are included.
    ///
    /// A member's departure is reported after its last events have been handled, so the view may reflect it
    /// earlier.
    ///
    /// At a busy node, a departure can overtake the node's own closures, such as those of
    /// [`NodeHandle::with`](crate::NodeHandle::with). A closure that assigns a job to a member may thus run
    /// after this hook has cleaned up that member's jobs. It must first check that the member is still in the
    /// view, with `cx.view().member(id)`. If it is, any departure is reported after the closure.
    fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = event;
        cx.turn.is_default_hook = true;
        async {}
    }

    /// Called when events are missing, and no member can provide either the events or a snapshot that
    /// contains them. A member that appears later may still close the gap.
    ///
    /// The hook runs before any later events from the same emitter are handled.
    fn gap(&mut self, gap: Gap, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        cx.turn.is_default_hook = true;
        let Gap { origin, first, last } = gap;
        let core = cx.core();
        let node = origin.node;
        let text = format!("events {first} to {last} of node {node} are missing: no member has given them");
        core.log_problem(Level::Warn, "devts::node", &format!("gap {node}"), text);
        async {}
    }

    /// Called when an event has no handler, cannot be decoded or fails in its handler, and when an accepted
    /// `send` cannot be delivered.
    ///
    /// The default implementation logs a warning. Most nodes handle only some of a cluster's events, so it
    /// stays silent about an unknown broadcast event unless the node handles another event with the same
    /// prefix, such as `chat` in `chat.said`.
    fn rejected(&mut self, rejected: Rejected, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        cx.turn.is_default_hook = true;
        cx.core().has_default_rejected_hook.store(true, Relaxed);
        // The driver has already logged undeliverable calls.
        if !cx.turn.is_expected_rejection && !matches!(rejected, Rejected::Undeliverable { .. }) {
            cx.core().log_problem(Level::Warn, "devts::node", &rejected.kind(), &rejected);
        }
        async {}
    }

    /// Called during shutdown, after all queued messages have been handled. The node is still connected to
    /// the cluster.
    fn stopping(&mut self, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        cx.turn.is_default_hook = true;
        async {}
    }

    /// Returns the directory of a store, which opens it only after the join. The handshake already needs the
    /// cluster id in it. Not part of the public API.
    #[doc(hidden)]
    fn __directory(&mut self) -> Option<Arc<dyn Disk>> {
        None
    }
}

/// A node's handler for events of type `E`. `#[devts::node]` generates an impl for each `#[on]` method.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handler for `{E}`",
    label = "no handler for `{E}`",
    note = "in the `#[devts::node]` impl of `{Self}`: `#[on] fn name(&mut self, event: {E}) {{ .. }}`"
)]
pub trait Handler<E: Event>: Node {
    /// Handles an event, with exclusive access to the node.
    ///
    /// If the event is a request, an error is sent to the requester as text. Otherwise it is passed to
    /// [`Node::rejected`].
    fn handle(
        &mut self,
        event: E,
        cx: &mut Context<Self>,
    ) -> impl Future<Output = Result<Answer<E::Reply>>> + Send;
}

/// The result of a handler: either the reply, or a marker that the reply was [deferred](Context::defer).
///
/// It is discarded if the event is not a request.
#[derive(Debug)]
pub enum Answer<R> {
    /// The reply.
    Now(R),
    /// The reply will be sent after the handler has returned, through a [`Reply`](crate::handlers::Reply)
    /// token.
    Later(Deferred<R>),
}

impl<R> From<R> for Answer<R> {
    fn from(reply: R) -> Answer<R> {
        Answer::Now(reply)
    }
}

/// The types that an `#[on]` method may return: `()`, the event's reply, [`Deferred`], or a `Result` of one
/// of these.
#[diagnostic::on_unimplemented(
    message = "this handler returns `{Self}`, but the event's reply is `{R}`",
    label = "returns `{Self}`",
    note = "return `{R}`, `devts::Result<{R}>` or `devts::handlers::Deferred<{R}>`, or change `reply = ..` in the event's `#[event(..)]`"
)]
pub trait IntoReply<R> {
    /// Converts the return value into an [`Answer`], or into the error to send to the requester.
    fn into_reply(self) -> Result<Answer<R>>;
}

// Without this attribute, the compiler lists all impls instead of showing the note above.
#[diagnostic::do_not_recommend]
impl<R> IntoReply<R> for R {
    fn into_reply(self) -> Result<Answer<R>> {
        Ok(Answer::Now(self))
    }
}

#[diagnostic::do_not_recommend]
impl<R> IntoReply<R> for Deferred<R> {
    fn into_reply(self) -> Result<Answer<R>> {
        Ok(Answer::Later(self))
    }
}

#[diagnostic::do_not_recommend]
impl<R, E: Into<crate::error::Error>> IntoReply<R> for std::result::Result<R, E> {
    fn into_reply(self) -> Result<Answer<R>> {
        self.map(Answer::Now).map_err(Into::into)
    }
}

#[diagnostic::do_not_recommend]
impl<R, E: Into<crate::error::Error>> IntoReply<R> for std::result::Result<Deferred<R>, E> {
    fn into_reply(self) -> Result<Answer<R>> {
        self.map(Answer::Later).map_err(Into::into)
    }
}
