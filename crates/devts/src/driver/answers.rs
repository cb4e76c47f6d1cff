//! Responds to diagnostic queries from members. The driver does this itself, so that a slow handler cannot
//! delay a response.

use super::Driver;
use super::budget::Budget;
use crate::diagnostics::queries::{Position, PositionQuery, Topic, WhyQuery};
use crate::diagnostics::remote::{KnownNode, StatsFrom, WhyFrom};
use crate::diagnostics::why::{Why, standing};
use devts_codec::encode::{Codec, DecodeError, WithCodec};
use devts_proto::claim::{Claim, TypeEntry};
use devts_proto::engine::{Call, Outcome};
use devts_proto::sorted::SortedMap;
use devts_proto::{Instant, Life, NodeId, RequestId};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The maximum number of responses per second, and the burst size. In a cluster of 2 000 nodes, each response
/// takes milliseconds to build.
const RATE: u32 = 50;

/// The state for serving diagnostic queries.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The type index that each member has assigned to each query.
    query_types: SortedMap<Life, Vec<(Topic, u16)>>,
    budget: Budget<NodeId, RATE>,
    /// The queries that have got their response since the engine's outputs were last drained. A later output
    /// can still report the cancellation of such a query.
    pub(super) just_answered: Vec<(Life, RequestId)>,
}

impl Answers {
    /// Drops the type indexes of a departed process that the engine no longer tracks. If that process
    /// reconnects, it sends its types again.
    pub(super) fn forget(&mut self, life: Life) {
        self.query_types.remove(&life);
    }

    fn topic(&self, from: Life, ty: u16) -> Option<Topic> {
        self.query_types.get(&from)?.iter().find(|(_, id)| *id == ty).map(|(topic, _)| *topic)
    }
}

impl Driver {
    /// Records which of a member's event types are diagnostic queries.
    pub(super) fn learn_queries(&mut self, from: Life, first: u16, entries: &[TypeEntry]) {
        for (entry, id) in entries.iter().zip(first..=u16::MAX) {
            let Some(topic) = Topic::of(&entry.name) else { continue };
            let ids = self.answers.query_types.entry(from).or_default();
            ids.retain(|(known, _)| *known != topic);
            ids.push((topic, id));
        }
    }

    /// Responds to a call if it is a diagnostic query. Returns `false` if the call is for a handler.
    pub(super) fn answer_query(&mut self, now: Instant, from: Life, call: &Call, cost: usize) -> bool {
        let Call::Request { request, ty, body, .. } = call else { return false };
        let Some(topic) = self.answers.topic(from, *ty) else { return false };
        let may_answer =
            matches!(topic, Topic::Echo | Topic::Position) || self.answers.budget.take(now, from.node);
        let (outcome, answer) = match may_answer.then(|| self.answer(now, topic, body)) {
            Some(Ok(answer)) => (Outcome::Ok, answer),
            Some(Err(text)) => (Outcome::Remote, text.into_bytes()),
            None => (Outcome::Busy, Vec::new()),
        };
        self.engine.reply(from, *request, outcome, &answer);
        self.answers.just_answered.push((from, *request));
        self.engine.consumed(from.node, 0, cost);
        true
    }

    /// Returns the encoded response to a query, or an error message.
    pub(super) fn answer(&mut self, now: Instant, topic: Topic, body: &[u8]) -> Result<Vec<u8>, String> {
        match topic {
            Topic::Nodes => encoded(&self.known_nodes(now)),
            Topic::Why => {
                let WhyQuery { node } = decoded(body)?;
                encoded(&WhyFrom::new(self.core.node, &self.why(now, node)))
            }
            Topic::Position => {
                let PositionQuery { node, boot } = decoded(body)?;
                let view = self.core.views.view();
                let sees_ready = view.member(node).is_some_and(|member| member.boot == boot && member.ready);
                // An event that waits for the disk is not confirmed yet, and could hold up the requester for
                // long.
                let durable = self.core.log.as_ref().map(|log| log.last_durable());
                encoded(&Position { sees_ready, last: durable.unwrap_or_else(|| self.core.outbox().count()) })
            }
            Topic::Record => encoded(&self.serve_record_request(now, &decoded(body)?)?),
            Topic::Echo => encoded(&()),
            Topic::Events => encoded(&self.core.handled),
            Topic::Stats => encoded(&StatsFrom::new(&self.stats(now))),
        }
    }

    pub(super) fn why(&self, now: Instant, node: NodeId) -> Why {
        let mut why = Why::new(&self.engine, now, node);
        if node == self.core.node {
            why.add(self.core.problems());
        }
        why
    }

    fn known_nodes(&self, now: Instant) -> Vec<KnownNode> {
        let me = (self.engine.me(), true);
        let others = self.engine.known().map(|known| (&known.claim, known.seen));
        let node = |(claim, seen): (&Claim, bool)| {
            KnownNode::new(claim, standing(&self.engine, now, claim.life.node), seen)
        };
        std::iter::once(me).chain(others).map(node).collect()
    }
}

fn decoded<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let query: Result<T, DecodeError> = Codec::Cbor.decode(body);
    query.map_err(|error| format!("cannot decode the query: {error}"))
}

fn encoded(answer: &impl Serialize) -> Result<Vec<u8>, String> {
    WithCodec(Codec::Cbor, answer).to_vec().map_err(|error| format!("cannot encode the response: {error}"))
}
