//! The interface that users implement: [`Node`] with its hooks, and [`Handler`] for each event.

use crate::{Context, Event, Gap, PeerEvent, Rejected, Result};
use log::Level;
use std::future::Future;

/// One member of a cluster, implemented by you. Use `#[devts::node("kind")]` on the trait impl, or write the impl by
/// hand.
///
/// A node runs one *turn* at a time: a handler or a hook. By default [`Node::gap`] and [`Node::rejected`] log a
/// warning, and the other hooks do nothing.
pub trait Node: Sized + Send + 'static {
    /// The node's kind, visible to all members: 1 to 255 bytes. Nodes get their state from nodes of the same kind.
    fn kind() -> &'static str;

    /// Registers the events that this node handles. Called once, at start.
    fn events(on: &mut crate::Events<Self>);

    /// Called when the node is in the cluster and restored, before its first event. `join` returns an error of this
    /// hook, and the node stops.
    ///
    /// With [`crate::Builder::data`] it follows the events that bring the state up to date: those on the node's disk, and those that only the disks
    /// of others have.
    fn joined(&mut self, cx: &mut Context<Self>) -> impl Future<Output = Result> + Send {
        let _ = cx;
        async { Ok(()) }
    }

    /// Called when a member joined, changed, left, failed or returned, or defines an event differently. The end of a member comes after its last
    /// events, so it may come later than the change of the view. [Guests](crate::Member::is_guest) are members too.
    fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = (event, cx);
        async {}
    }

    /// Called when events can no longer be obtained, and no state replaces them now. That of a member which appears later may.
    ///
    /// Runs in order: before the later events of the same emitter.
    fn gap(&mut self, gap: Gap, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let Gap { origin, first, last } = gap;
        let (core, node) = (cx.core(), origin.node);
        let text = format!("events {first} to {last} of node {node} are missing: no member has given them");
        core.log_problem(Level::Warn, "devts::node", &format!("gap {node}"), text);
        async {}
    }

    /// Called when an event is unknown, cannot be decoded or fails in its handler, or when an accepted `send` cannot
    /// be delivered.
    ///
    /// By default it logs a warning. An unknown event that was emitted to all causes none if this node handles no other event of the same area, such as
    /// `chat` in `chat.said`: most nodes of a cluster handle only some of its events.
    fn rejected(&mut self, rejected: Rejected, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        // The driver logs undelivered calls.
        if !cx.turn.as_usual && !matches!(rejected, Rejected::Undeliverable { .. }) {
            cx.core().log_problem(Level::Warn, "devts::node", &rejected.kind(), &rejected);
        }
        async {}
    }

    /// Called last, after all queued turns. The node is still connected.
    fn stopping(&mut self, cx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = cx;
        async {}
    }
}

/// Handles one event. `#[devts::node]` writes the impl from a method marked `#[on]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handler for `{E}`",
    label = "no handler for `{E}`",
    note = "in the `#[devts::node]` impl of `{Self}`: `#[on] fn name(&mut self, event: {E}) {{ .. }}`"
)]
pub trait Handler<E: Event>: Node {
    /// Runs as a turn. The requester gets an error as text; without a requester it goes to [`Node::rejected`].
    fn handle(
        &mut self,
        event: E,
        cx: &mut Context<Self>,
    ) -> impl Future<Output = Result<Answer<E::Reply>>> + Send;
}

/// A handler's answer to a request: now, or later through the token of [`Context::defer`].
///
/// Answers to emitted or sent events are dropped.
#[derive(Debug)]
pub enum Answer<R> {
    /// The reply.
    Now(R),
    /// The reply follows through the [`crate::Reply`] token, after the turn.
    Later(Deferred<R>),
}

impl<R> From<R> for Answer<R> {
    fn from(reply: R) -> Answer<R> {
        Answer::Now(reply)
    }
}

/// Returned by a handler that took the reply token: see [`Context::defer`].
#[derive(Debug)]
pub struct Deferred<R>(pub(crate) std::marker::PhantomData<fn() -> R>);

/// Return types of an `#[on]` method: nothing, the event's reply, [`Deferred`], or a `Result` of one of these.
#[diagnostic::on_unimplemented(
    message = "this handler returns `{Self}`, but the event's reply is `{R}`",
    label = "returns `{Self}`",
    note = "return `{R}`, `devts::Result<{R}>` or `devts::Deferred<{R}>`, or change `reply = ..` in the event's `#[event(..)]`"
)]
pub trait IntoReply<R> {
    /// Converts the result into an answer, or into the error for the requester.
    fn into_reply(self) -> Result<Answer<R>>;
}

// Without this the compiler lists the impls and hides the note above.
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
impl<R, E: Into<crate::Error>> IntoReply<R> for std::result::Result<R, E> {
    fn into_reply(self) -> Result<Answer<R>> {
        self.map(Answer::Now).map_err(Into::into)
    }
}

#[diagnostic::do_not_recommend]
impl<R, E: Into<crate::Error>> IntoReply<R> for std::result::Result<Deferred<R>, E> {
    fn into_reply(self) -> Result<Answer<R>> {
        self.map(Answer::Later).map_err(Into::into)
    }
}
