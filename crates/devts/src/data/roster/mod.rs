//! [`Roster`]: the nodes of a kind of which a majority must be in reach, for the default minority rule.
//!
//! Like the voters of a Raft group, the roster changes only on a side that has a majority of it. So neither
//! restarts nor new nodes give the other side one. Nodes store the roster and announce it to each other, and
//! the latest version wins.

mod file;

pub(crate) use file::RosterFile;

use devts_proto::{Instant, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The smallest number of nodes of which one can fail without taking the majority with it.
const MIN_SIZE: usize = 3;
/// How many former members are remembered. One that is forgotten counts as a new node when it returns.
const MAX_FORMER: usize = 64;

/// A later version is greater. The default has no members, and is less than any other version.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Roster {
    /// Grows with each change. It is at least the wall-clock time of that change, in microseconds, so that
    /// the roster of an old disk loses against one that its replacements have started afresh.
    version: u64,
    /// Whether no node has stopped gracefully with this copy. Such a node has not seen the later departures.
    is_maintained: bool,
    members: BTreeSet<NodeId>,
    /// The nodes that have been removed, oldest first. One that returns replaces no other member.
    former: Vec<NodeId>,
}

/// What the cluster knows about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It has been in the view from this time on.
    Running(Instant),
    /// It was removed from the view at this time.
    Failed(Instant),
    Left,
}

/// What a node sees of its kind.
#[derive(Debug)]
pub(crate) struct Census {
    /// Includes the node itself. Absent nodes have been forgotten, or were never known to this cluster.
    pub(crate) nodes: BTreeMap<NodeId, Presence>,
    /// Every running node has been reachable at this time or later. Only what has happened before it can
    /// change the roster, because the view may not show a later partition yet.
    pub(crate) confirmed_at: Instant,
    pub(crate) expected: usize,
    /// Whether the operator has given the missing members up.
    pub(crate) may_start_alone: bool,
}

impl Census {
    fn is_running(&self, node: NodeId) -> bool {
        matches!(self.nodes.get(&node), Some(Presence::Running(_)))
    }

    /// Returns when a node went missing, or `None` if it is running.
    fn missing_since(&self, node: NodeId) -> Option<Instant> {
        match self.nodes.get(&node) {
            Some(Presence::Running(_)) => None,
            Some(Presence::Failed(at)) => Some(*at),
            Some(Presence::Left) | None => Some(Instant::ZERO),
        }
    }
}

impl Roster {
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the members that are not running.
    pub(crate) fn missing(&self, census: &Census) -> Vec<NodeId> {
        self.members.iter().copied().filter(|node| !census.is_running(*node)).collect()
    }

    /// Returns how many members must run.
    pub(crate) fn quorum(&self) -> usize {
        if self.len() < MIN_SIZE { 0 } else { self.len() / 2 + 1 }
    }

    fn has_quorum(&self, census: &Census) -> bool {
        self.len() - self.missing(census).len() >= self.quorum()
    }

    /// New nodes do not count, because any number of them can start on the minority side.
    fn has_expected_majority(&self, census: &Census) -> bool {
        let known = self.members.iter().chain(&self.former);
        known.filter(|node| census.is_running(**node)).count() > census.expected / 2
    }

    /// Notes that this node stops gracefully, while it has a majority.
    pub(crate) fn suspend(&mut self) {
        self.is_maintained = false;
    }

    /// Returns the next version, if this side may change the roster and has a reason to.
    pub(crate) fn revised(&self, census: &Census, wall: Duration) -> Option<Roster> {
        let mut next = self.clone();
        next.remove_if(|node| census.nodes.get(&node) == Some(&Presence::Left));
        // After a stop of the whole cluster, no member knows who has left. As at the first start, a majority
        // of the expected nodes is then enough.
        if !next.has_quorum(census) && !self.is_maintained && next.has_expected_majority(census) {
            next.remove_if(|node| !census.nodes.contains_key(&node));
        }
        if !next.has_quorum(census) && census.may_start_alone {
            next.remove_if(|node| !census.is_running(node));
        }
        // A departure that would cost the majority does not count either, so that the return restores it.
        if !next.has_quorum(census) {
            return None;
        }
        next.add_newcomers(census);
        // Some platforms scale down by killing nodes. Those must not add up to a majority.
        while next.len() > census.expected.max(MIN_SIZE) && next.remove_longest_missing(census) {}
        next.is_maintained = !next.is_empty();
        (next != *self).then(|| {
            let wall = u64::try_from(wall.as_micros()).unwrap_or(u64::MAX);
            Roster { version: wall.max(self.version.saturating_add(1)), ..next }
        })
    }

    fn add_newcomers(&mut self, census: &Census) {
        let is_confirmed =
            |presence| matches!(presence, Presence::Running(since) if since < census.confirmed_at);
        let confirmed = census.nodes.iter().filter(|(_, presence)| is_confirmed(**presence));
        let newcomers =
            Vec::from_iter(confirmed.map(|(node, _)| *node).filter(|node| !self.members.contains(node)));
        for node in newcomers {
            if let Some(index) = self.former.iter().position(|former| *former == node) {
                self.former.remove(index);
            } else if let Some((_, replaced)) = self.longest_missing(census) {
                self.remove_if(|member| member == replaced);
            }
            self.members.insert(node);
        }
    }

    fn longest_missing(&self, census: &Census) -> Option<(Instant, NodeId)> {
        self.members.iter().filter_map(|node| Some((census.missing_since(*node)?, *node))).min()
    }

    /// Returns whether a member has been removed.
    fn remove_longest_missing(&mut self, census: &Census) -> bool {
        let confirmed = self.longest_missing(census).filter(|(since, _)| *since < census.confirmed_at);
        confirmed.inspect(|(_, missing)| self.remove_if(|node| node == *missing)).is_some()
    }

    fn remove_if(&mut self, is_gone: impl Fn(NodeId) -> bool) {
        self.former.extend(self.members.extract_if(.., |node| is_gone(*node)));
        self.former.drain(..self.former.len().saturating_sub(MAX_FORMER));
    }

    /// Returns the text in which the roster is stored and announced.
    pub(crate) fn encode(&self) -> String {
        fn list<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
            Vec::from_iter(nodes.into_iter().map(|node| format!("{:x}", node.get()))).join(",")
        }
        let Roster { version, is_maintained, members, former } = self;
        format!("{version} {} {} {}", u8::from(*is_maintained), list(members), list(former))
    }

    /// Ignores further fields, so that a later release can add some.
    pub(crate) fn decode(text: &str) -> Option<Roster> {
        fn list<T: FromIterator<NodeId>>(text: &str) -> Option<T> {
            text.split_terminator(',').map(|id| NodeId::new(u64::from_str_radix(id, 16).ok()?)).collect()
        }
        let mut fields = text.split(' ');
        Some(Roster {
            version: fields.next()?.parse().ok()?,
            is_maintained: fields.next()? == "1",
            members: list(fields.next()?)?,
            former: list(fields.next()?)?,
        })
    }
}

#[cfg(test)]
mod tests;
