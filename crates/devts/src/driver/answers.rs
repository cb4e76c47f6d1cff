//! Answers the questions of members about this node and what it knows. The driver does this itself, so a long turn delays no answer.

use super::Driver;
use super::accept::Budget;
use crate::diagnostics::questions::{AskWhy, Topic};
use crate::diagnostics::remote::{KnownNode, StatsFrom, WhyFrom};
use crate::diagnostics::why::{Why, standing};
use crate::encode::In;
use crate::{Codec, DecodeError};
use devts_proto::claim::{Claim, TypeEntry};
use devts_proto::engine::{Call, Outcome};
use devts_proto::{Instant, Life, NodeId};
use serde::Serialize;
use std::collections::BTreeMap;

/// So many answers at once, and then so many each second. In a cluster of 2 000 nodes each takes milliseconds.
const RATE: u32 = 50;

/// The questions of members, and the rate of the answers.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The short ids that members have given to the questions.
    asked: BTreeMap<Life, Vec<(Topic, u16)>>,
    budget: Budget<RATE>,
}

impl Answers {
    /// The engine has forgotten this life. If it returns, it sends its types again.
    pub(super) fn forget(&mut self, life: Life) {
        self.asked.remove(&life);
    }

    fn topic(&self, from: Life, ty: u16) -> Option<Topic> {
        self.asked.get(&from)?.iter().find(|(_, id)| *id == ty).map(|(topic, _)| *topic)
    }
}

impl Driver {
    /// Remembers which short ids of a member are questions.
    pub(super) fn learn_questions(&mut self, from: Life, first: u16, entries: &[TypeEntry]) {
        for (entry, id) in entries.iter().zip(first..=u16::MAX) {
            let Some(topic) = Topic::of(&entry.name) else { continue };
            let ids = self.answers.asked.entry(from).or_default();
            ids.retain(|(known, _)| *known != topic);
            ids.push((topic, id));
        }
    }

    /// Answers a call if it is a question. Returns `false` if it is a call for a handler.
    pub(super) fn answer_question(&mut self, now: Instant, from: Life, call: &Call, cost: usize) -> bool {
        let Call::Request { request, ty, body, .. } = call else { return false };
        let Some(topic) = self.answers.topic(from, *ty) else { return false };
        let may_answer = topic == Topic::Echo || self.answers.budget.take(now);
        let (outcome, answer) = match may_answer.then(|| self.answer(now, topic, body)) {
            Some(Ok(answer)) => (Outcome::Ok, answer),
            Some(Err(text)) => (Outcome::Remote, text.into_bytes()),
            None => (Outcome::Busy, Vec::new()),
        };
        self.engine.reply(from, *request, outcome, &answer);
        self.engine.consumed(from.node, 0, cost);
        true
    }

    /// The encoded answer, or why there is none.
    pub(super) fn answer(&self, now: Instant, topic: Topic, body: &[u8]) -> Result<Vec<u8>, String> {
        match topic {
            Topic::Nodes => encoded(&self.known_nodes(now)),
            Topic::Why => {
                let question: Result<AskWhy, DecodeError> = Codec::Cbor.decode(body);
                let AskWhy { node } =
                    question.map_err(|error| format!("cannot decode the question: {error}"))?;
                encoded(&WhyFrom::new(self.core.node, &self.why(now, node)))
            }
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

fn encoded(answer: &impl Serialize) -> Result<Vec<u8>, String> {
    In(Codec::Cbor, answer).to_vec().map_err(|error| format!("cannot encode the answer: {error}"))
}
