//! Explains why a node is or is not in this node's view, from the recorded membership history.
//!
//! Get an explanation from [`crate::Cluster::why`].

use crate::diagnostics::names::Names;
use devts_proto::claim;
use devts_proto::engine::Engine;
use devts_proto::member::evidence::FACTS;
use devts_proto::member::{self, Loss, State, Tally};
use devts_proto::{Instant, Life, NodeId};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// The membership state and history of a node, as recorded by the local node. `Display` prints one line per
/// fact.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Why {
    /// The node that the explanation is about.
    pub node: NodeId,
    /// The node's newest known process.
    pub life: Option<Life>,
    /// The node's last known address.
    pub address: Option<SocketAddr>,
    /// The node's current membership state.
    pub state: Standing,
    /// Whether the node has ever been in the local view. If not, it had failed or left before the local node
    /// joined, and the duration in `state` counts only from that join.
    pub seen: bool,
    /// How contact with the node was lost, if it is down. `None` if the two nodes had no connection.
    pub cause: Option<Cause>,
    /// The last 32 entries of the node's membership history, oldest first, including those about its earlier
    /// processes. If the node is the local one, its warnings of the last hour are included too.
    pub facts: Vec<Fact>,
    names: Names,
}

/// The membership state of a node, as seen by the local node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The node is in the view.
    Member,
    /// The node is in the view, but suspected of having failed. It will be removed unless it refutes the
    /// suspicion or another member can still reach it.
    Suspected,
    /// The node failed this long ago. It is still dialled, and is readmitted if the same process responds.
    Down(Duration),
    /// The node left the cluster this long ago.
    Left(Duration),
    /// The node is unknown, or was forgotten after `Config::engine.forget_after`.
    Unknown,
}

/// An entry in a node's membership history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fact {
    /// The age of the entry at the time of the query.
    pub ago: Duration,
    /// What happened.
    pub what: What,
}

/// The content of a [`Fact`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum What {
    /// An observer's report changed.
    #[non_exhaustive]
    Saw {
        /// The observer, which may be the local node.
        observer: NodeId,
        /// The observer's new report.
        sight: Sight,
        /// The node's incarnation number as known to the observer. A higher number refutes this report.
        incarnation: u32,
        /// How the observer lost contact. Known only if the observer is the local node.
        cause: Option<Cause>,
    },
    /// Enough observers lost contact for the node to become suspected. It is notified, and can refute the
    /// suspicion.
    Suspected(Votes),
    /// The node refuted the suspicion with this incarnation number, which invalidates earlier reports.
    Answered(u32),
    /// The node was removed from the view.
    Down(Rule, Votes),
    /// The node is reachable again after repeated failures. It is readmitted if it stays reachable for this
    /// long.
    Waits(Duration),
    /// The node was added to the view, or readmitted.
    In,
    /// The node left the cluster.
    Left,
    /// The node was replaced by a newer process with the same id.
    Replaced,
    /// The node raised this warning. Rate limiting may have kept it out of the log.
    Warned(String),
}

/// How contact with a connected node was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The node closed the connection or refuses new ones. Usually its process has exited.
    Closed,
    /// Nothing was received for this long, but the connection was not closed. Usually the process is frozen,
    /// overloaded or partitioned.
    Silent(Duration),
}

/// An observer's report about a node, based on its own connection to that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sight {
    /// The observer is receiving frames from the node.
    Hears,
    /// The connection has timed out or was closed.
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
    /// Most of its observers had lost contact with it.
    MostLost,
    /// No member could reach it any more.
    NobodyHears,
}

/// The reports of all observers at the time of a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Votes {
    /// The number of observers.
    pub observers: usize,
    /// The observers that had lost contact with the node or removed it from their view.
    pub lost: Vec<NodeId>,
    /// The observers that had never connected to the node.
    pub never_reached: Vec<NodeId>,
    /// The members that could still reach the node, whether or not they are observers.
    pub heard: Vec<NodeId>,
}

/// An error returned by [`crate::Cluster::why`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhyError {
    /// This node is stopping or has stopped.
    Stopped,
}

// ---- Conversion from the engine's types ----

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

    /// Merges additional facts into the history, keeping the newest ones.
    pub(crate) fn add(&mut self, facts: impl Iterator<Item = Fact>) {
        self.facts.extend(facts);
        self.facts.sort_by_key(|fact| std::cmp::Reverse(fact.ago));
        self.facts.drain(..self.facts.len().saturating_sub(FACTS));
    }

    /// Formats a fact.
    pub(crate) fn words(&self, fact: &Fact) -> String {
        DisplayFact(&fact.what, self.names).to_string()
    }

    /// Returns the likely explanation of the failure, and what to check next.
    fn advice(&self) -> Option<&'static str> {
        let is_back = matches!(self.facts.last(), Some(Fact { what: What::Waits(_), .. }));
        match self.cause {
            _ if is_back || !matches!(self.state, Standing::Down(_)) => None,
            Some(Cause::Closed) => Some(
                "It closed its connection or refuses new ones. Usually the process has exited: check the \
                 end of its log and its exit code.",
            ),
            Some(Cause::Silent(_)) => Some(
                "It stopped responding without closing its connection. Usually the process is frozen, \
                 overloaded or cut off: check that it is running, and look for slow turns in its log.",
            ),
            None => Some("This node had no connection to it: query a member that had one."),
        }
    }

    /// Returns all nodes that the formatted text mentions.
    fn nodes(&self) -> Vec<NodeId> {
        let mentioned = self.facts.iter().flat_map(|fact| fact.what.nodes());
        std::iter::once(self.node).chain(mentioned).collect()
    }
}

/// Returns the membership state of `node`.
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

// ---- Formatting ----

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
            write!(f, "\n  {:>12} ago  {}", Span(fact.ago).to_string(), DisplayFact(&fact.what, self.names))
        })?;
        self.advice().map_or(Ok(()), |advice| write!(f, "\n  {advice}"))
    }
}

/// Formats a fact with abbreviated node names.
struct DisplayFact<'a>(&'a What, Names);

impl fmt::Display for DisplayFact<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DisplayFact(what, names) = *self;
        match what {
            What::Saw { observer, sight, cause, .. } => {
                let what = match sight {
                    Sight::Hears => "hears it",
                    Sight::Lost => "has lost it",
                    Sight::NeverReached => "never reached it",
                    Sight::Out => "has removed it from its view",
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

    /// Formats the votes, as in `lost by n1, n2 (2 of 3 observers), heard by n3`.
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
            [] => "heard by no member".into(),
            heard => format!("heard by {}", names.list(heard)),
        });
        parts.join(", ")
    }
}

/// Formats a duration in seconds, minutes or hours.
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
