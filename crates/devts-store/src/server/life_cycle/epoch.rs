//! Drops the completions of background work that was started for a state which no longer exists.
//!
//! A disk error, a restore or a halt can end the phase while a write, a request or a transfer is in progress.
//! What its completion may touch depends on how the work was started:
//!
//! | Started with | The completion gets | It runs |
//! |---|---|---|
//! | [`Member::then`], [`Epoch::guard_member`] | that member, and [`Common`] | while the epoch lasts |
//! | [`Epoch::guard`] | the server, in the same phase | while the epoch lasts |
//! | `Cx::then` alone | the server, in any phase | always |
//!
//! The last form is only for work that belongs to [`Common`]: the calls of local callers, uploads and
//! notes. Dropping one of these completions would leave its owner waiting.
//! [`Polled`](crate::server::persistence::polled::Polled) work needs no epoch, because it is dropped with the
//! state that owns it.
//!
//! A member's `state_epoch` also ends when a snapshot replaces its state machine. The end of an epoch does
//! not cancel the work itself, unless that work has an [`EpochWatch`].

use super::phase::Fault;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::discard::discard;
use std::sync::{Arc, Weak};

/// A completion that gets the whole server.
pub(in crate::server) trait Turn<T>:
    FnOnce(&mut Server, &mut Cx, T) + Send + 'static
{
}

impl<T, F: FnOnce(&mut Server, &mut Cx, T) + Send + 'static> Turn<T> for F {}

/// A completion of work that a member has started.
pub(in crate::server) trait MemberTurn<T>:
    FnOnce(&mut Member, &mut Common, &mut Cx, T) -> Result<(), Fault> + Send + 'static
{
}

impl<T, F> MemberTurn<T> for F where
    F: FnOnce(&mut Member, &mut Common, &mut Cx, T) -> Result<(), Fault> + Send + 'static
{
}

/// The lifetime of the state that owns this value. It ends when the value is dropped, so no transition has to
/// remember to end it.
#[derive(Debug, Default)]
pub(in crate::server) struct Epoch(Arc<()>);

/// Lets long work stop early once its completion would be dropped.
#[derive(Debug)]
pub(in crate::server) struct EpochWatch(Weak<()>);

impl EpochWatch {
    pub(in crate::server) fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Epoch {
    pub(in crate::server) fn watch(&self) -> EpochWatch {
        EpochWatch(Arc::downgrade(&self.0))
    }

    /// Wraps a completion so that it runs only while this epoch lasts.
    pub(in crate::server) fn guard<T: Send + 'static, F: Turn<T>>(
        &self,
        turn: F,
    ) -> impl Turn<T> + use<T, F> {
        let epoch = self.watch();
        move |server: &mut Server, cx: &mut Cx, output| match epoch.has_ended() {
            true => discard(cx, (turn, output)), // either may hold a whole state
            false => turn(server, cx, output),
        }
    }

    /// Like [`guard`](Epoch::guard), for an epoch that a member owns.
    pub(in crate::server) fn guard_member<T: Send + 'static, F: MemberTurn<T>>(
        &self,
        turn: F,
    ) -> impl Turn<T> + use<T, F> {
        self.guard(|server: &mut Server, cx: &mut Cx, output| {
            server.as_member(cx, |member, common, cx| turn(member, common, cx, output));
        })
    }
}
