//! Event delivery: accepts runs of other origins, and tracks what each node has.
//!
//! [`crate::history`] keeps the events, [`window`] limits this node's own, [`slow`] excludes receivers that
//! hold it up, and [`repair`] requests missing events. Large clusters forward events along a broadcast
//! [`tree`]; [`mod@topology`] lists what changes for the other parts.

pub(super) mod acks;
pub(super) mod ages;
pub(super) mod checksums;
pub(super) mod credit;
pub(super) mod ends;
pub(super) mod expired;
mod forwarding;
pub(super) mod pace;
pub(super) mod positions;
pub(super) mod repair;
pub(super) mod slow;
mod topology;
pub(super) mod tree;
pub(super) mod window;
pub(super) mod write;

use super::Output;
use super::env::Env;
use super::env::link::{AckKind, Link};
use crate::claim::TypeEntry;
use crate::config::{Config, MAX_MESSAGE};
use crate::history::{Accepted, Forgotten, FragmentAccepted, History};
use crate::id::{Life, LinkId};
use crate::table::Table;
use crate::time::Instant;
use crate::wire::Frame;
use acks::{ACK_BYTES, MAX_ORIGINS};
use ages::Announced;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use checksums::ChecksumCache;
use ends::Ends;
use repair::Repair;
use topology::topology;
use tree::BroadcastTree;
use window::SendWindow;

/// The events of all origins: kept, sent and awaited.
#[derive(Debug)]
pub(super) struct EventDelivery {
    pub(super) history: History,
    pub(super) checksums: ChecksumCache,
    /// The event types of each origin, this node included.
    pub(super) types: Table<Life, Vec<TypeEntry>>,
    /// Origins that are out of the view, and when they are forgotten.
    pub(super) departed: BTreeMap<Life, Instant>,
    /// The positions of origins with events that the history has forgotten.
    pub(super) forgotten: Forgotten,
    /// See [`crate::Engine::take_states`].
    pub(super) takes_states: bool,
    /// The lives of which this node will get the positions or claims, as peers say.
    pub(super) told_ages: BTreeMap<Life, Announced>,
    pub(super) ends: Ends,
    pub(super) window: SendWindow,
    /// Members were removed, perhaps many at once, so the send window must be updated.
    pub(super) window_outdated: bool,
    pub(super) repairs: BTreeMap<Life, Repair>,
    pub(super) tree: BroadcastTree,
    /// Some link may carry events of other origins.
    pub(super) forwards_events: bool,
}

impl EventDelivery {
    pub(super) fn new(config: &Config, me: Life) -> EventDelivery {
        EventDelivery {
            history: History::new(me, config.history, MAX_MESSAGE),
            checksums: ChecksumCache::default(),
            types: Table::default(),
            departed: BTreeMap::new(),
            forgotten: Forgotten::default(),
            takes_states: false,
            told_ages: BTreeMap::new(),
            ends: Ends::default(),
            window: SendWindow::default(),
            window_outdated: false,
            repairs: BTreeMap::new(),
            tree: BroadcastTree::new(),
            forwards_events: false,
        }
    }

    pub(super) fn on_run(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        first: u64,
        count: u32,
        events: &Bytes,
    ) {
        if !credit::charge_credit(env, id, events.len()) {
            return;
        }
        if !self.is_expected(env, id, origin) {
            return credit::grant(env, id); // it came for nothing, and has used credit
        }
        match self.history.accept(origin, first, count, events) {
            Accepted::Deliver { first, count, events } => self.deliver(env, id, origin, first, count, events),
            Accepted::Known => self.on_duplicate(env, id, origin, u64::from(count)),
            Accepted::Early { next } => {
                self.on_out_of_order(env, id, origin, next, first.saturating_add(u64::from(count) - 1))
            }
            Accepted::Malformed => env.close_misbehaving(id, "a run whose events do not add up"),
        }
        credit::grant(env, id);
    }

    #[allow(clippy::too_many_arguments, reason = "they are the frame's fields")]
    pub(super) fn on_fragment(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        seq: u64,
        total: u32,
        offset: u32,
        bytes: &Bytes,
    ) {
        if !credit::charge_credit(env, id, bytes.len()) {
            return;
        }
        if !self.is_expected(env, id, origin) {
            return credit::grant(env, id);
        }
        match self.history.accept_fragment(origin, seq, total, offset, bytes) {
            FragmentAccepted::Deliver { first, count, events } => {
                self.deliver(env, id, origin, first, count, events);
            }
            FragmentAccepted::More { missing } => {
                self.fragment_arrived(env, id, origin);
                credit::admit_rest_of_event(env, id, missing);
            }
            FragmentAccepted::Known => self.on_duplicate(env, id, origin, 1),
            FragmentAccepted::Early { next } => self.on_out_of_order(env, id, origin, next, seq),
            FragmentAccepted::Malformed => {
                env.close_misbehaving(id, "a fragment that does not fit its event")
            }
        }
        credit::grant(env, id);
    }

    /// Whether to accept events of `origin` here: always from itself, and from others if this node knows or repairs the origin. Above the full
    /// mesh it is enough that the origin is a member.
    fn is_expected(&self, env: &Env, id: LinkId, origin: Life) -> bool {
        let from_itself = env.links.get(&id).and_then(|link| link.active_peer()) == Some(origin);
        let asked = self.history.knows(origin) || self.repairs.contains_key(&origin);
        let asked = asked || (topology(env).has_forwarders() && env.members.is_alive(origin));
        origin != env.own_life() && (from_itself || asked)
    }

    fn deliver(&mut self, env: &mut Env, id: LinkId, origin: Life, first: u64, count: u32, events: Bytes) {
        let Some((link, Life { node: via, .. })) = env.links.get_mut(&id).and_then(Link::with_peer) else {
            return;
        };
        link.owe_ack(env.now, AckKind::Events, events.len());
        link.acks.add_origin(origin);
        if let Some(peer) = env.peers.get_mut(&via) {
            peer.unconsumed += events.len();
        }
        env.counters.events_delivered += u64::from(count);
        env.out.push_back(Output::Events { origin, first, count, events, via });
        self.forwards_events |= self.tree.on_new_events(env, &self.history, id, origin, first);
        if self.forwards_events && request_event_writes(env, origin) {
            self.tree.track_receivers(env, origin);
        }
        self.repair_progressed(env, origin);
        if self.history.is_full() {
            self.update_window(env);
        }
        self.ack_if_large(env, id);
    }

    pub(super) fn on_duplicate(&mut self, env: &mut Env, id: LinkId, origin: Life, count: u64) {
        env.counters.events_known += count;
        // A repair requests events from a second peer on purpose, so its duplicates prune no link.
        if !self.repairs.contains_key(&origin) {
            self.tree.on_duplicate(env, id, origin);
        }
        if let Some(link) = env.links.get_mut(&id) {
            link.owe_ack(env.now, AckKind::Events, ACK_BYTES);
            link.acks.add_origin(origin);
        }
        self.ack_if_large(env, id);
    }

    /// A run arrived while earlier events are missing. Its sender is asked to go back to the first missing one.
    fn on_out_of_order(&mut self, env: &mut Env, id: LinkId, origin: Life, next: u64, last: u64) {
        env.counters.runs_early += 1;
        let Some(link) = env.links.get_mut(&id).filter(|link| !link.flow.pruned_by_us.contains(&origin))
        else {
            return; // it was told to stop
        };
        if let Some(repair) = self.repairs.get_mut(&origin) {
            repair.owe_ack_after(id);
            // The peer may have the missing events, and was not asked if it had not acknowledged any.
            let have = link.flow.positions.entry(origin).or_default();
            *have = last.max(*have);
            self.start_repair(env, origin);
        } else if link.flow.rewound_to.insert(origin, next) != Some(next) {
            // Everything in flight arrives out of order too, so this is requested once.
            env.send_frame(id, &Frame::Want { origin, from: next });
        }
    }

    pub(super) fn on_types(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        first: u16,
        entries: Vec<TypeEntry>,
    ) {
        if origin == env.own_life() {
            return;
        }
        let is_known = self.types.contains_key(&origin) || self.knows(env, origin);
        if !is_known && self.types.len() >= MAX_ORIGINS {
            return; // whoever names so many makes them up
        }
        let known = self.types.get_or_insert_with(origin, Vec::new);
        let skip = known.len().saturating_sub(usize::from(first));
        if usize::from(first) > known.len() {
            return env.close_misbehaving(id, "types that do not follow those before");
        }
        let new: Vec<TypeEntry> = entries.into_iter().skip(skip).collect();
        if !new.is_empty() {
            let first = known.len() as u16;
            known.extend(new.iter().cloned());
            env.out.push_back(Output::Types { origin, first, entries: new });
        }
    }

    pub(super) fn on_stable(&mut self, env: &mut Env, id: LinkId, origin: Life, upto: u64) {
        if env.links.get(&id).and_then(|link| link.active_peer()) == Some(origin) {
            self.history.retire(origin, upto.min(self.history.position(origin)));
        }
    }
}

/// The origins whose record meets a condition.
fn origins_where<T>(records: &BTreeMap<Life, T>, holds: impl Fn(&T) -> bool) -> Vec<Life> {
    records.iter().filter(|(_, record)| holds(record)).map(|(origin, _)| *origin).collect()
}

/// Requests a write on every link that carries events of this origin. Returns whether there is any.
fn request_event_writes(env: &mut Env, origin: Life) -> bool {
    let mut any = false;
    for link in env.links.values_mut() {
        if link.flow.cursors.contains_key(&origin) {
            any = true;
            link.has_payload = true;
            link.request_write(&mut env.out);
        }
    }
    any
}

#[cfg(test)]
mod tests;
