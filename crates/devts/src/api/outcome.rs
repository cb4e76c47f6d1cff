//! Passes the result of a handler to the requester, or its failure to the `rejected` hook.

use crate::api::context::Context;
use crate::api::node::{Answer, Node};
use crate::api::reply::Replier;
use crate::api::turn::Turn;
use crate::error::{self, Error};
use crate::message::rejected::Rejected;
use crate::node_core::Core;
use devts_codec::encode::DecodeError;
use devts_proto::Life;
use devts_proto::engine::Outcome;
use log::Level;
use serde::Serialize;

/// The reason why an event was not handled successfully.
pub(crate) enum Failure {
    Decode(DecodeError),
    Handler(Error),
}

/// Sends the handler's result to the requester. If there is no requester, a failure is returned for the
/// `rejected` hook.
#[inline]
pub(crate) fn settle<R: Serialize>(
    result: Result<Answer<R>, Failure>,
    turn: &mut Turn,
    core: &Core,
) -> Result<(), Failure> {
    if let Err(failure) = &result {
        count(core, failure);
    }
    match turn.replier.take() {
        Some(replier) => answer(replier, result),
        None => return result.map(drop),
    }
    Ok(())
}

impl<N> Context<N> {
    /// Calls [`settle`] for the running turn.
    #[inline]
    pub(crate) fn settle<R: Serialize>(&mut self, result: Result<Answer<R>, Failure>) -> Result<(), Failure> {
        let (turn, core) = self.turn_and_core();
        settle(result, turn, core)
    }
}

#[inline(never)] // keeps `settle` small enough to be inlined into the event loop
fn answer<R: Serialize>(replier: Replier, result: Result<Answer<R>, Failure>) {
    match result {
        Ok(Answer::Now(reply)) => replier.answer(&reply),
        Ok(Answer::Later(_)) => {
            replier.refuse(Outcome::Remote, "the handler returned the `Deferred` of another request");
        }
        Err(failure) => replier.refuse(Outcome::Remote, &failure.line()),
    }
}

#[cold]
fn count(core: &Core, failure: &Failure) {
    let mut counted = core.counted();
    match failure {
        Failure::Decode(_) => counted.undecodable += 1,
        Failure::Handler(_) => counted.failed += 1,
    }
}

impl Failure {
    pub(crate) fn line(&self) -> String {
        match self {
            Failure::Decode(error) => format!("cannot decode the event: {error}"),
            Failure::Handler(error) => error::line(error.as_ref()),
        }
    }

    pub(crate) fn rejected(self, from: Life, name: String) -> Rejected {
        match self {
            Failure::Decode(error) => Rejected::Undecodable { from, name, error },
            Failure::Handler(error) => Rejected::Failed { from, name, error },
        }
    }
}

/// Reports a failure that has no requester to the node's `rejected` hook.
#[cold]
pub(crate) async fn reject<N: Node>(node: &mut N, cx: &mut Context<N>, name: String, failure: Failure) {
    let (turn, core) = cx.turn_and_core();
    let rejected = record(turn, core, name, failure);
    node.rejected(rejected, cx).await;
}

fn record(turn: &mut Turn, core: &Core, name: String, failure: Failure) -> Rejected {
    if let Failure::Decode(error) = &failure {
        turn.note_undecodable(error);
    }
    turn.note_failure(core);
    turn.opened.iter().for_each(|end| end.fail(failure.line()));
    let rejected = failure.rejected(turn.from, name);
    core.log_line(Level::Debug, "devts::node", &rejected);
    rejected
}
