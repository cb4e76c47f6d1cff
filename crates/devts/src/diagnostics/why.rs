//! Why a node is in this node's view or not: the recorded facts, as data and as text.
//!
//! [`crate::Cluster::why`] returns them. `docs/internals/membership.md` has the rules.

use crate::diagnostics::names::Names;
use devts_proto::claim;
use devts_proto::engine::Engine;
use devts_proto::member::evidence::FACTS;
use devts_proto::member::{self, Loss, State, Tally};
use devts_proto::{Instant, Life, NodeId};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The membership of a node, as another node recorded it. `Display` prints one line for each fact.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Why {
    /// The node in question.
    pub node: NodeId,
    /// Its newest known process.
    pub life: Option<Life>,
    /// Its last known address.
    pub address: Option<SocketAddr>,
    /// Its current state.
    pub state: Standing,
    /// Whether it was in this node's view once. A node that was gone when this one joined has been so for longer than `state` says.
    pub seen: bool,
    /// Why the node that answers does not hear it now, if it is down. `None` if the two had no connection.
    pub cause: Option<Cause>,
    /// The last 32 facts, oldest first, also about earlier processes of the node. A node itself knows its warnings of the last hour.
    pub facts: Vec<Fact>,
    names: Names,
}

/// The state of a node, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// It is in the view.
    Member,
    /// It is in the view, but so many observers have lost it that it will be removed unless another member hears it
    /// or it refutes.
    Suspected,
    /// It failed, this long ago. This node still dials it, and readmits the same process if it answers.
    Down(Duration),
    /// It left the cluster, this long ago.
    Left(Duration),
    /// It is unknown, or was forgotten after `Config::engine.forget_after`.
    Unknown,
}

/// Something that happened to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fact {
    /// How long before the question.
    pub ago: Duration,
    /// The event.
    pub what: What,
}

/// The content of a [`Fact`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum What {
    /// An observer's report changed.
    #[non_exhaustive]
    Saw {
        /// The observer. It can be the node that answers.
        observer: NodeId,
        /// Its report.
        sight: Sight,
        /// The node's incarnation that the observer knew. A higher one refutes this report.
        incarnation: u32,
        /// Why the observer lost it. Known if the observer is the node that answers.
        cause: Option<Cause>,
    },
    /// Enough observers have lost it to suspect it. It gets all reports, and can refute.
    Suspected(Votes),
    /// It refuted. It now has this incarnation, and earlier reports no longer count.
    Answered(u32),
    /// It was removed from the view.
    Down(Rule, Votes),
    /// It can be reached again after repeated failures. It is readmitted if it stays reachable for this time.
    Waits(Duration),
    /// It was added to the view, for the first time or again.
    In,
    /// It left the cluster.
    Left,
    /// A newer process replaced it.
    Replaced,
    /// It has logged this warning, or would have if it had not done so shortly before.
    Warned(String),
}

/// Why nothing arrives from a node that was connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// Its end closed the connection, or refuses new ones. Usually the process has ended.
    Closed,
    /// Nothing has arrived for this time, and nobody closed the connection. Usually the process is frozen, overloaded or cut off.
    Silent(Duration),
}

/// An observer's report about a node, from its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sight {
    /// The observer receives frames.
    Hears,
    /// The connection is silent or closed.
    Lost,
    /// The observer never had a connection to this process.
    NeverReached,
    /// The observer has removed the node from its view.
    Out,
}

/// The rule by which a node was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// Most of its observers had lost it.
    MostLost,
    /// No member heard it any more.
    NobodyHears,
}

/// The reports of all observers at the time of a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Votes {
    /// The number of observers.
    pub observers: usize,
    /// Observers that had lost the node, or had removed it from their view.
    pub lost: Vec<NodeId>,
    /// Observers that never reached it.
    pub never_reached: Vec<NodeId>,
    /// Members that heard it, observers or not.
    pub heard: Vec<NodeId>,
}

/// Why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhyError {
    /// This node is stopping or has stopped.
    Stopped,
}

// ---- from the engine -----------------------------------------------------------------------------------------

impl Why {
    pub(crate) fn new(engine: &Engine, now: Instant, node: NodeId) -> Why {
        let known = engine.known_of(node);
        let claim = known.map(|known| &known.claim);
        let claim = claim.or_else(|| Some(engine.me()).filter(|me| me.life.node == node));
        let facts = engine.facts(node).map(|fact| Fact::new(now, fact)).collect();
        let state = standing(engine, now, node);
        let mut why = Why {
            node,
            life: claim.map(|claim| claim.life),
            address: claim.map(|claim| claim.address),
            state,
            seen: known.is_none_or(|known| known.seen),
            cause: engine.loss_of(node).filter(|_| matches!(state, Standing::Down(_))).map(Cause::from),
            facts,
            names: Names::among([]),
        };
        why.names = Names::among(engine.view().map(|claim| claim.life.node).chain(why.nodes()));
        why
    }

    /// Adds what the node knows of itself.
    pub(crate) fn add(&mut self, facts: impl Iterator<Item = Fact>) {
        self.facts.extend(facts);
        self.facts.sort_by_key(|fact| std::cmp::Reverse(fact.ago));
        self.facts.drain(..self.facts.len().saturating_sub(FACTS));
    }

    /// A fact in words.
    pub(crate) fn words(&self, fact: &Fact) -> String {
        Words(&fact.what, self.names).to_string()
    }

    /// What the cause usually means, and what to look at next.
    fn advice(&self) -> Option<&'static str> {
        let is_back = matches!(self.facts.last(), Some(Fact { what: What::Waits(_), .. }));
        match self.cause {
            _ if is_back || !matches!(self.state, Standing::Down(_)) => None,
            Some(Cause::Closed) => Some(
                "It closed its connection or refuses new ones. Usually the process has ended: see the end of its log, and its exit code.",
            ),
            Some(Cause::Silent(_)) => Some(
                "It fell silent, but closed no connection. Usually the process is frozen, overloaded or cut off: see whether it runs, and \
                 look for slow turns in its log.",
            ),
            None => Some("This node had no connection to it: ask one that lost it."),
        }
    }

    /// All nodes that the text names.
    fn nodes(&self) -> Vec<NodeId> {
        let told = self.facts.iter().flat_map(|fact| fact.what.nodes());
        std::iter::once(self.node).chain(told).collect()
    }
}

/// The state of a node, as this one sees it.
pub(crate) fn standing(engine: &Engine, now: Instant, node: NodeId) -> Standing {
    match engine.known_of(node).map(|known| known.state) {
        Some(State::Down(since)) => Standing::Down(now.since(since)),
        Some(State::Left(since)) => Standing::Left(now.since(since)),
        Some(State::Alive) if engine.is_suspected(node) => Standing::Suspected,
        None if node != engine.me().life.node => Standing::Unknown,
        _ => Standing::Member,
    }
}

impl Fact {
    fn new(now: Instant, fact: &member::Fact) -> Fact {
        Fact { ago: now.since(fact.at), what: What::new(fact) }
    }
}

impl What {
    fn new(fact: &member::Fact) -> What {
        match &fact.what {
            member::What::Saw { observer, sight, incarnation } => What::Saw {
                observer: *observer,
                sight: (*sight).into(),
                incarnation: *incarnation,
                cause: fact.loss.map(Cause::from),
            },
            member::What::Suspected(tally) => What::Suspected((&**tally).into()),
            member::What::Refuted(incarnation) => What::Answered(*incarnation),
            member::What::Down(rule, tally) => What::Down((*rule).into(), (&**tally).into()),
            member::What::Waits(time) => What::Waits(*time),
            member::What::In => What::In,
            member::What::Left => What::Left,
            member::What::Replaced => What::Replaced,
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        match self {
            What::Saw { observer, .. } => vec![*observer],
            What::Suspected(votes) | What::Down(_, votes) => votes.nodes().collect(),
            _ => Vec::new(),
        }
    }
}

impl From<Loss> for Cause {
    fn from(loss: Loss) -> Cause {
        match loss {
            Loss::Closed => Cause::Closed,
            Loss::Silent(time) => Cause::Silent(time),
        }
    }
}

impl From<claim::Sight> for Sight {
    fn from(sight: claim::Sight) -> Sight {
        match sight {
            claim::Sight::Ok => Sight::Hears,
            claim::Sight::Lost => Sight::Lost,
            claim::Sight::Undialable => Sight::NeverReached,
            claim::Sight::Out => Sight::Out,
        }
    }
}

impl From<member::Rule> for Rule {
    fn from(rule: member::Rule) -> Rule {
        match rule {
            member::Rule::MostLost => Rule::MostLost,
            member::Rule::NobodyHears => Rule::NobodyHears,
        }
    }
}

impl From<&Tally> for Votes {
    fn from(tally: &Tally) -> Votes {
        Votes {
            observers: tally.observers,
            lost: tally.lost.clone(),
            never_reached: tally.undialable.clone(),
            heard: tally.ok.clone(),
        }
    }
}

// ---- in words ------------------------------------------------------------------------------------------------

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.names.of(self.node))?;
        if let Some(address) = self.address {
            write!(f, " at {address}")?;
        }
        match self.state {
            Standing::Member => f.write_str(" is in the view")?,
            Standing::Suspected => f.write_str(" is in the view, and suspected")?,
            Standing::Down(since) if !self.seen => {
                write!(f, " was already down when this node joined, {} ago", Span(since))?;
            }
            Standing::Left(since) if !self.seen => {
                write!(f, " had already left when this node joined, {} ago", Span(since))?;
            }
            Standing::Down(since) => write!(f, " has been down for {}", Span(since))?,
            Standing::Left(since) => write!(f, " left {} ago", Span(since))?,
            Standing::Unknown => {
                f.write_str(" is unknown to this node: it never was a member, or was forgotten")?
            }
        }
        if self.facts.is_empty() && matches!(self.state, Standing::Down(_)) {
            f.write_str("\n  no record of its failure: other members reported it")?;
        }
        self.facts.iter().try_for_each(|fact| {
            write!(f, "\n  {:>12} ago  {}", Span(fact.ago).to_string(), Words(&fact.what, self.names))
        })?;
        self.advice().map_or(Ok(()), |advice| write!(f, "\n  {advice}"))
    }
}

/// A fact, and how its nodes are named.
struct Words<'a>(&'a What, Names);

impl fmt::Display for Words<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Words(what, names) = *self;
        match what {
            What::Saw { observer, sight, cause, .. } => {
                let what = match sight {
                    Sight::Hears => "hears it",
                    Sight::Lost => "has lost it",
                    Sight::NeverReached => "never reached it",
                    Sight::Out => "has it out of its view",
                };
                write!(f, "{} {what}", names.of(*observer))?;
                match cause {
                    Some(Cause::Closed) => f.write_str(": connection closed"),
                    Some(Cause::Silent(time)) => write!(f, ": silent for {:.1} s", time.as_secs_f64()),
                    None => Ok(()),
                }
            }
            What::Suspected(votes) => write!(f, "suspected, and notified: {}", votes.words(names)),
            What::Answered(incarnation) => write!(f, "it refuted the suspicion (incarnation {incarnation})"),
            What::Down(Rule::MostLost, votes) => {
                write!(f, "removed, because most observers lost it: {}", votes.words(names))
            }
            What::Down(Rule::NobodyHears, votes) => {
                write!(f, "removed, because no member hears it: {}", votes.words(names))
            }
            What::Waits(time) => write!(f, "reachable again, readmitted if it stays so for {time:?}"),
            What::In => f.write_str("added to the view"),
            What::Left => f.write_str("it left"),
            What::Replaced => f.write_str("a newer process replaced it"),
            What::Warned(text) => write!(f, "it warned: {text}"),
        }
    }
}

impl Votes {
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        [&self.lost, &self.never_reached, &self.heard].into_iter().flatten().copied()
    }

    /// `lost by n1, n2 (2 of 3 observers), heard by n3`.
    pub(crate) fn words(&self, names: Names) -> String {
        let s = if self.observers == 1 { "" } else { "s" };
        let of = |count: usize| format!(" ({count} of {} observer{s})", self.observers);
        let mut parts = Vec::new();
        if !self.lost.is_empty() {
            parts.push(format!("lost by {}{}", names.list(&self.lost), of(self.lost.len())));
        }
        if !self.never_reached.is_empty() {
            let of = of(self.never_reached.len());
            parts.push(format!("never reached by {}{of}", names.list(&self.never_reached)));
        }
        parts.push(match self.heard.as_slice() {
            [] => "heard by nobody".into(),
            heard => format!("heard by {}", names.list(heard)),
        });
        parts.join(", ")
    }
}

/// A time span in readable units.
struct Span(Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match seconds {
            0..60 => write!(f, "{seconds}.{:03} s", self.0.subsec_millis()),
            60..3600 => write!(f, "{} min {} s", seconds / 60, seconds % 60),
            _ => write!(f, "{} h {} min", seconds / 3600, seconds / 60 % 60),
        }
    }
}

impl fmt::Display for WhyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WhyError::Stopped => f.write_str(crate::error::STOPPED),
        }
    }
}

impl std::error::Error for WhyError {}

#[cfg(test)]
mod tests;
