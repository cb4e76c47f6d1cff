//! Logs membership changes.
//!
//! Every node sees every other node come and go, so the lines of a `Process` would grow with the square of
//! its nodes. Its oldest node therefore logs one line per instance, and the lines about nodes are at the
//! debug level. A node without a process logs those at the info level.

use super::Driver;
use super::links::port::Registration;
use crate::diagnostics::names::{Name, Names};
use crate::diagnostics::why::Votes;
use crate::members::member::{Member, PeerEvent};
use crate::text::one_line;
use devts_proto::engine::{ChangeKind, MemberChange};
use devts_proto::sorted::{SortedMap, SortedSet};
use devts_proto::{Instant, Life, NodeId};
use log::Level;
use std::net::SocketAddr;

const TARGET: &str = "devts::membership";

/// The members that are still in the view although their instance has been logged as failed.
///
/// A failure is logged at the first node, not at the last: after a quick restart, there may be no moment at
/// which the view has no member at that address. The remnants are expected to follow, and count as gone.
#[derive(Debug, Default)]
pub(super) struct Remnants(SortedMap<Life, Remnant>);

#[derive(Clone, Copy, Debug)]
struct Remnant {
    address: SocketAddr,
    /// If the member is still in the view at this time, it has not failed.
    until: Instant,
}

impl Remnants {
    fn contain_all(&self, lives: &SortedSet<Life>) -> bool {
        lives.iter().all(|life| self.0.contains_key(life))
    }

    /// Records a change of `life`, and returns whether it is also a change of its instance. `siblings` are
    /// the other members at its address.
    fn record(&mut self, kind: ChangeKind, life: Life, siblings: &SortedSet<Life>, remnant: Remnant) -> bool {
        let was_remnant = self.0.remove(&life).is_some();
        let is_alone = self.contain_all(siblings);
        match kind {
            ChangeKind::Failed if was_remnant => false,
            ChangeKind::Failed => {
                self.0.extend(siblings.iter().map(|sibling| (*sibling, remnant)));
                true
            }
            ChangeKind::Rejoined => {
                self.0.retain(|life, _| !siblings.contains(life)); // their process is evidently running
                is_alone
            }
            _ => is_alone,
        }
    }
}

impl Driver {
    /// Returns the short name of a node for log lines.
    pub(super) fn name(&self, node: NodeId) -> Name {
        Names::among(self.engine.view().map(|claim| claim.life.node).chain([node])).of(node)
    }

    fn logs_instances(&self) -> bool {
        self.links.port().is_some_and(Registration::is_acceptor)
    }

    /// Logs that this node has joined or founded a cluster.
    pub(super) fn log_joined(&self) {
        let cluster = match self.core.config.engine.cluster.as_str() {
            "" => "a cluster".into(),
            name => format!("cluster `{name}`"),
        };
        let members = self.engine.view().filter(|claim| !claim.is_guest());
        let logs_instances = self.logs_instances();
        let text = match self.engine.seed_node() {
            // This also follows each restart of all instances, so it must not suggest that the data is new.
            None if self.engine.joiners().next().is_some() => {
                format!("is the first member of {cluster}: the instances that are starting join it now")
            }
            None => format!("is the first member of {cluster}: no other instance is running yet"),
            Some(seed) if logs_instances => {
                let instances = members.map(|claim| claim.address).collect::<SortedSet<_>>().len();
                let through =
                    self.engine.known_of(seed).map(|seed| format!(" through {}", seed.claim.address));
                format!("joined {cluster} of {instances} instances{}", through.unwrap_or_default())
            }
            Some(seed) => {
                format!("joined {cluster} of {} nodes through {}", members.count(), self.name(seed))
            }
        };
        let level = if self.links.port().is_none() || logs_instances { Level::Info } else { Level::Debug };
        self.core.log_line(level, TARGET, text);
    }

    /// Logs a change that is not in `self.changes` yet. `is_initial` says whether the member was already
    /// there when this node joined.
    pub(super) fn log_change(&mut self, now: Instant, change: &MemberChange, is_initial: bool) {
        let word = match change.kind {
            ChangeKind::Joined => "joined",
            ChangeKind::Left => "left",
            ChangeKind::Failed => "failed",
            ChangeKind::Rejoined => "rejoined",
            _ => return,
        };
        // The initial members are already summarized in one line. Guests join on every invocation of the
        // `devts` command, and are of no interest to operators.
        let is_detail = !self.joined || is_initial || change.member.is_guest();
        let level = if is_detail || self.links.port().is_some() { Level::Debug } else { Level::Info };
        // Both lines need a pass over all members, so compute them only if they will be logged.
        if log::log_enabled!(target: TARGET, level) {
            self.core.log_line(level, TARGET, self.member_line(change, word));
        }
        if !is_detail && log::log_enabled!(target: TARGET, Level::Info) && self.logs_instances() {
            self.log_instance(now, change, word);
        }
    }

    fn member_line(&self, change: &MemberChange, word: &str) -> String {
        let node = change.member.life.node;
        let address = change.member.address;
        if change.kind != ChangeKind::Failed {
            return format!("member {} {word}: {} {address}", self.name(node), one_line(&change.member.kind));
        }
        let votes = change.verdict.as_ref().map(|(_, tally)| Votes::from(tally));
        let view = self.engine.view().map(|claim| claim.life.node);
        let named = votes.iter().flat_map(Votes::nodes);
        let names = Names::among(view.chain(named).chain([node]));
        let why = match &votes {
            Some(votes) => votes.words(names),
            None => "a newer process replaced it".into(),
        };
        format!("member {} failed: {why}; {address}", names.of(node))
    }

    fn log_instance(&mut self, now: Instant, change: &MemberChange, word: &str) {
        let address = change.member.address;
        if address == self.core.address() {
            return;
        }
        let mut siblings = self.members_at(address);
        siblings.remove(&change.member.life);
        let config = &self.core.config.engine;
        let remnant = Remnant { address, until: now + (config.silent_after + config.grace) * 2 };
        if !self.remnants.record(change.kind, change.member.life, &siblings, remnant) {
            return;
        }
        let why = match (change.kind, &change.verdict) {
            (ChangeKind::Failed, Some((_, tally))) => {
                let accusers = tally.lost.len() + tally.undialable.len();
                format!(": {accusers} of {} observers cannot reach it", tally.observers)
            }
            (ChangeKind::Failed, None) => ": a newer process replaced it".into(),
            _ => String::new(),
        };
        self.core.log_line(Level::Info, TARGET, format_args!("instance {address} {word}{why}"));
    }

    /// Logs the instances that were logged as failed, but whose other nodes have stayed in the view. Either
    /// only one node has failed, or they belong to a new process that joined before the old one was removed.
    /// Called about once per second.
    pub(super) fn log_survivors(&mut self, now: Instant) {
        let overdue = self.remnants.0.values().filter(|remnant| now >= remnant.until);
        let addresses: SortedSet<SocketAddr> = overdue.map(|remnant| remnant.address).collect();
        for address in addresses {
            let members = self.members_at(address);
            if !members.is_empty() && self.remnants.contain_all(&members) {
                self.core.log_line(Level::Info, TARGET, format_args!("instance {address} is running"));
            }
            self.remnants.0.retain(|_, remnant| remnant.address != address);
        }
    }

    /// Returns the members at an address, after the changes that the driver has handled. The engine's view
    /// can be further ahead.
    fn members_at(&self, address: SocketAddr) -> SortedSet<Life> {
        let view = self.core.views.view();
        let published = view.iter().filter(|member| member.address == address);
        let mut lives: SortedSet<Life> = published.map(Member::life).collect();
        for (event, _) in &self.changes {
            match event {
                PeerEvent::Joined(member) | PeerEvent::Rejoined(member) | PeerEvent::Updated(member)
                    if member.address == address =>
                {
                    lives.insert(member.life())
                }
                _ => lives.remove(&event.life()),
            };
        }
        lives
    }
}
