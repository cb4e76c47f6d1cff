//! Event delivery: receives the events of other origins in order, and tracks each peer's positions.
//!
//! [`crate::history`] stores the events, [`window`] applies backpressure to local emitters, [`slow`] excludes
//! slow receivers, and [`repair`] fetches missing events. Large clusters forward events along a broadcast
//! [`tree`], and [`mod@topology`] lists how that affects the other modules.

pub(super) mod acks;
pub(super) mod ages;
pub(super) mod checksums;
pub(super) mod credit;
pub(super) mod emitters;
pub(super) mod expired;
mod forwarding;
pub(super) mod ignorers;
pub(super) mod open_streams;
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
use crate::sorted::SortedMap;
use crate::table::Table;
use crate::time::Instant;
use crate::wire::Frame;
use acks::{ACK_BYTES, MAX_ORIGINS};
use ages::ReceivedAge;
use alloc::vec::Vec;
use bytes::Bytes;
use checksums::ChecksumCache;
use emitters::Emitters;
use expired::Needs;
use ignorers::{Ignored, Skips};
use open_streams::OpenStreams;
use repair::Repair;
use topology::topology;
use tree::BroadcastTree;
use window::SendWindow;

/// The state of event delivery for all origins.
#[derive(Debug)]
pub(super) struct EventDelivery {
    pub(super) history: History,
    pub(super) checksums: ChecksumCache,
    /// The event types of each origin, this node included.
    pub(super) types: Table<Life, Vec<TypeEntry>>,
    /// Origins that are no longer in the view, each with the time at which it is to be removed from the event
    /// history.
    pub(super) departed: SortedMap<Life, Instant>,
    /// The final positions of origins that have been removed from the history.
    pub(super) forgotten: Forgotten,
    pub(super) emitters: Emitters,
    /// Which events of expired origins this node needs. Without it, those of the origins that it knows.
    pub(super) needs: Option<Needs>,
    /// Whether the last check for missed events of expired origins has reported a gap.
    has_reported_missed: bool,
    /// This node restores snapshots. See [`crate::Engine::take_states`].
    pub(super) takes_states: bool,
    /// How long ago processes departed, as reported by peers. An entry is kept until the position or
    /// membership claim of its process arrives.
    pub(super) received_ages: SortedMap<Life, ReceivedAge>,
    /// The origins of which this node needs only the position.
    ignored: SortedMap<Life, Ignored>,
    skips: Skips,
    pub(super) open_streams: OpenStreams,
    pub(super) window: SendWindow,
    /// Set if the send window must be recomputed. Deferring the recomputation batches the work when many
    /// members are removed at once.
    pub(super) window_outdated: bool,
    pub(super) repairs: SortedMap<Life, Repair>,
    pub(super) tree: BroadcastTree,
    /// Whether any link may be forwarding another origin's events. Avoids a scan of all links for each
    /// received batch.
    pub(super) forwards_events: bool,
}

impl EventDelivery {
    pub(super) fn new(now: Instant, config: &Config, me: Life) -> EventDelivery {
        EventDelivery {
            history: History::new(me, config.history, MAX_MESSAGE),
            checksums: ChecksumCache::default(),
            types: Table::default(),
            departed: SortedMap::new(),
            forgotten: Forgotten::default(),
            emitters: Emitters::new(now, me),
            needs: None,
            has_reported_missed: false,
            takes_states: false,
            received_ages: SortedMap::new(),
            ignored: SortedMap::new(),
            skips: Skips::default(),
            open_streams: OpenStreams::default(),
            window: SendWindow::default(),
            window_outdated: false,
            repairs: SortedMap::new(),
            tree: BroadcastTree::new(),
            forwards_events: false,
        }
    }

    /// Handles a `Run` frame.
    pub(super) fn on_run(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        first: u64,
        count: u32,
        events: &Bytes,
    ) {
        // Charge first: the sender has spent the credit even if the events are discarded.
        if !credit::charge_credit(env, id, events.len()) {
            return;
        }
        if !self.is_expected(env, id, origin) {
            // Discard the events, but return the credit that they used.
            return credit::grant(env, id);
        }
        match self.history.accept(origin, first, count, events) {
            Accepted::Deliver { first, count, events } => self.deliver(env, id, origin, first, count, events),
            Accepted::Known => self.on_duplicate(env, id, origin, u64::from(count)),
            Accepted::Early { next } => {
                self.on_out_of_order(env, id, origin, next, first.saturating_add(u64::from(count) - 1))
            }
            Accepted::Malformed => {
                env.close_misbehaving(id, "sent a run whose events do not match its header")
            }
        }
        credit::grant(env, id);
    }

    /// Handles a `Fragment` frame.
    #[allow(clippy::too_many_arguments, reason = "the arguments are the fields of the frame")]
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
                self.on_fragment_progress(env, id, origin);
                credit::grant_rest_of_event(env, id, missing);
            }
            FragmentAccepted::Known => self.on_duplicate(env, id, origin, 1),
            FragmentAccepted::Early { next } => self.on_out_of_order(env, id, origin, next, seq),
            FragmentAccepted::Malformed => {
                env.close_misbehaving(id, "sent a fragment that does not fit its event")
            }
        }
        credit::grant(env, id);
    }

    /// Returns whether to accept events of `origin` on this link.
    ///
    /// They are accepted from the origin itself, and from other peers if the origin is in the history or
    /// under repair. In a tree it is enough that the origin is a member.
    fn is_expected(&self, env: &Env, id: LinkId, origin: Life) -> bool {
        let from_itself = env.links.get(&id).and_then(|link| link.active_peer()) == Some(origin);
        let asked = self.history.knows(origin) || self.repairs.contains_key(&origin);
        let asked = asked || (topology(env).has_forwarders() && env.members.is_alive(origin));
        origin != env.own_life() && (from_itself || asked)
    }

    /// Outputs newly accepted events, forwards them, and schedules their acknowledgement.
    fn deliver(&mut self, env: &mut Env, id: LinkId, origin: Life, first: u64, count: u32, events: Bytes) {
        let Some((link, Life { node: via, .. })) = env.links.get_mut(&id).and_then(Link::with_peer) else {
            return;
        };
        link.schedule_ack(env.now, AckKind::Events, events.len());
        link.acks.add_origin(origin);
        if let Some(peer) = env.peers.get_mut(&via) {
            peer.unconsumed += events.len();
        }
        env.counters.events_delivered += u64::from(count);
        env.out.push_back(Output::Events { origin, first, count, events, via });
        self.summarize(env.now, origin, first + u64::from(count) - 1);
        self.forwards_events |= self.tree.on_new_events(env, &self.history, id, origin, first);
        if self.forwards_events && request_event_writes(env, origin) {
            self.tree.track_receivers(env, origin);
        }
        self.on_repair_progress(env, origin);
        // `update_window` also evicts from the history.
        if self.history.is_full() {
            self.update_window(env);
        }
        self.ack_if_threshold_reached(env, id);
    }

    /// Handles events that this node already has.
    pub(super) fn on_duplicate(&mut self, env: &mut Env, id: LinkId, origin: Life, count: u64) {
        env.counters.events_known += count;
        // A repair requests events from a second peer on purpose, so duplicates during a repair are no reason
        // to prune a link from the broadcast tree.
        if !self.repairs.contains_key(&origin) {
            self.tree.on_duplicate(env, id, origin);
        }
        if let Some(link) = env.links.get_mut(&id) {
            // Charging `ACK_BYTES` forces an immediate acknowledgement, since the sender's idea of our
            // position is stale.
            link.schedule_ack(env.now, AckKind::Events, ACK_BYTES);
            link.acks.add_origin(origin);
        }
        self.ack_if_threshold_reached(env, id);
    }

    /// Handles events that arrived out of order, by asking the sender to resend from `next`.
    fn on_out_of_order(&mut self, env: &mut Env, id: LinkId, origin: Life, next: u64, last: u64) {
        env.counters.runs_early += 1;
        let Some(link) = env.links.get_mut(&id).filter(|link| !link.flow.pruned_by_us.contains(&origin))
        else {
            // This node has unsubscribed from the origin on this link, and a `Want` would subscribe it again.
            return;
        };
        if let Some(repair) = self.repairs.get_mut(&origin) {
            repair.defer_ack(id);
            // These events prove that the peer is ahead. Record that, so that the repair considers this peer
            // as a source.
            let have = link.flow.positions.entry(origin).or_default();
            *have = last.max(*have);
            self.start_repair(env, origin);
        } else if link.flow.rewound_to.insert(origin, next) != Some(next) {
            // Everything else in flight is out of order too, so request each rewind only once.
            env.send_frame(id, &Frame::Want { origin, from: next });
        }
    }

    /// Extends the type table of `origin`, ignoring entries that are already known.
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
            // Bound the memory that a peer can consume by inventing origins.
            return;
        }
        let known = self.types.get_or_insert_with(origin, Vec::new);
        let skip = known.len().saturating_sub(usize::from(first));
        if usize::from(first) > known.len() {
            return env.close_misbehaving(id, "skipped entries of a type table");
        }
        let new: Vec<TypeEntry> = entries.into_iter().skip(skip).collect();
        if !new.is_empty() {
            let first = known.len() as u16;
            known.extend(new.iter().cloned());
            env.out.push_back(Output::Types { origin, first, entries: new });
            self.ignore(env, origin, None);
        }
    }

    /// Handles a `Stable` frame by dropping the events that all members have. Only the origin itself may
    /// declare its events stable.
    pub(super) fn on_stable(&mut self, env: &mut Env, id: LinkId, origin: Life, upto: u64) {
        if env.links.get(&id).and_then(|link| link.active_peer()) == Some(origin) {
            self.history.retire(origin, upto.min(self.history.position(origin)));
        }
    }
}

/// Returns the origins whose record satisfies a predicate.
fn origins_where<T>(records: &SortedMap<Life, T>, holds: impl Fn(&T) -> bool) -> Vec<Life> {
    records.iter().filter(|(_, record)| holds(record)).map(|(origin, _)| *origin).collect()
}

/// Requests a write on every link that carries events of `origin`. Returns whether there is such a link.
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
