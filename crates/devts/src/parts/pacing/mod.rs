//! Keeps the backlog of a part out of the way of its node's other calls.
//!
//! All calls to a peer share one ordered stream, whose buffers hold several MiB. If a busy topic filled them,
//! every request of the node would wait until the link and the peer had worked through all of that. The
//! events of [`Owned`](super::Owned) and [`Broadcast`](super::Broadcast) therefore wait in a queue of their
//! own, and only a [`Window`] of them is in the stream at a time.
//!
//! A [`Probe`] follows each quarter of a window. A peer handles calls in order, so its response acknowledges
//! all events before the probe. That includes `NoHandler`, the response of a peer without this part.

mod window;

use super::handle::{PartHandle, warn_unsent};
use crate::api::cluster::Cluster;
use crate::api::request::RequestError;
use crate::message::event::Event;
use crate::node_core::TURN_EXTRA;
use crate::sync::lock;
use crate::sync::scope::{Scope, untraced};
use crate::toolkit::detached::poll_detached;
use devts_codec::encode::Codec;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;
use window::Window;

/// What an event counts in addition to its content, so that a flood of empty events is limited too.
pub(super) const EVENT_OVERHEAD: usize = 128;
/// By how much a backlog may exceed its capacity. [`congestion`](super::congestion) divides this among the
/// topics.
const EXCESS_MAX: usize = 1 << 20;
/// The excess of the outbox from which events stay queued. A task that sends in a loop keeps the outbox just
/// above its capacity, which must not stop them. The rest of the allowance is left to the node's handlers.
const OUTBOX_EXCESS_MAX: usize = TURN_EXTRA / 2;
/// After this time, the events before a probe no longer count against the window.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Probe {}

impl Event for Probe {
    const NAME: &'static str = "probe";
    const CODEC: Codec = Codec::Cbor;
    const BACKGROUND: bool = true;
    type Reply = ();
}

/// The backlog for each peer. Events are sent under this lock, because both turns and the tasks that await
/// probes send them, and their order must be kept.
#[derive(Default)]
pub(super) struct PeerBacklogs(Mutex<SortedMap<Life, PeerBacklog>>);

#[derive(Default)]
struct PeerBacklog {
    /// Invariant: while an event is queued for a reachable peer, a probe is in flight.
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    /// The size of the events that were sent and not acknowledged.
    sent_bytes: usize,
    /// The size of the events that were sent after the last probe.
    unprobed_bytes: usize,
    probes: usize,
    window: Window,
}

struct Queued {
    send: Box<dyn FnOnce(&Cluster) + Send>,
    bytes: usize,
    /// The span of the sender, whose trace the receiver continues.
    scope: Scope,
}

impl PeerBacklog {
    fn excess(&self, cluster: &Cluster) -> usize {
        let capacity = cluster.config().outgoing + cluster.config().engine.session;
        (self.queued_bytes + self.sent_bytes).saturating_sub(capacity)
    }

    fn send_next(&mut self, cluster: &Cluster) {
        let Some(Queued { send, bytes, scope }) = self.queue.pop_front() else { return };
        self.queued_bytes -= bytes;
        self.sent_bytes += bytes;
        self.unprobed_bytes += bytes;
        scope.resume(|| send(cluster));
    }
}

impl<P: 'static> PartHandle<P> {
    /// Sends an event with `bytes` of content to a peer, after those that are already queued for it. Returns
    /// `false`, and logs it, if the backlog is full.
    pub(super) fn send_paced<E: Event>(&self, to: Life, event: E, bytes: usize) -> bool {
        let mut backlogs = lock(&self.backlogs().0);
        let backlog = backlogs.entry(to).or_default();
        if backlog.excess(self) >= EXCESS_MAX {
            drop(backlogs);
            let reason = "it is too far behind; send less, or look for a slow link or node";
            warn_unsent::<E>(self, self.name(), to.node, reason);
            return false;
        }
        let bytes = bytes + EVENT_OVERHEAD;
        let send = Box::new(self.prepare_send(to.node, event));
        backlog.queue.push_back(Queued { send, bytes, scope: Scope::current() });
        backlog.queued_bytes += bytes;
        self.fill_window(to, backlog);
        true
    }

    /// Returns the peers whose backlog exceeds its capacity, each with the excess in bytes.
    pub(super) fn peers_behind(&self) -> Vec<(NodeId, usize)> {
        let backlogs = lock(&self.backlogs().0);
        let excesses = backlogs.iter().map(|(peer, backlog)| (peer.node, backlog.excess(self)));
        excesses.filter(|(_, excess)| *excess > 0).collect()
    }

    /// Frees the backlogs of departed peers, and the memory that a past burst has left in the others.
    pub(super) fn prune_backlogs(&self) {
        lock(&self.backlogs().0).retain(|peer, backlog| {
            backlog.queue.shrink_to(2 * backlog.queue.len());
            self.is_peer(*peer)
        });
    }

    /// Sends all queued events, so that the stopping node waits for their acknowledgement.
    pub(super) fn flush_backlogs(&self) {
        let mut backlogs = lock(&self.backlogs().0);
        for (_, backlog) in backlogs.iter_mut().filter(|(peer, _)| self.is_peer(**peer)) {
            self.core.outbox().extend_turn_allowance(backlog.queued_bytes);
            while !backlog.queue.is_empty() {
                backlog.send_next(self);
            }
        }
    }

    fn fill_window(&self, peer: Life, backlog: &mut PeerBacklog) {
        while !backlog.queue.is_empty() {
            let is_window_full = backlog.sent_bytes >= backlog.window.size();
            if is_window_full || self.core.outbox().excess(peer.node) >= OUTBOX_EXCESS_MAX {
                if backlog.probes == 0 {
                    self.probe(peer, backlog);
                }
                return;
            }
            backlog.send_next(self);
            if backlog.unprobed_bytes >= backlog.window.size() / 4 {
                self.probe(peer, backlog);
            }
        }
    }

    fn probe(&self, peer: Life, backlog: &mut PeerBacklog) {
        let handle = self.clone();
        let mut round_trip = Box::pin(async move {
            let started = handle.now();
            let response = handle.request(peer.node, Probe {}, PROBE_TIMEOUT).await;
            let has_responded = matches!(response, Ok(()) | Err(RequestError::NoHandler { .. }));
            has_responded.then(|| handle.now().saturating_sub(started))
        });
        let bytes = std::mem::take(&mut backlog.unprobed_bytes);
        // The first poll queues the probe before any later event. It fails if either node is departing.
        if untraced(|| poll_detached(self, &mut round_trip)).is_some() {
            backlog.sent_bytes = backlog.sent_bytes.saturating_sub(bytes);
            return;
        }
        backlog.probes += 1;
        let handle = self.clone();
        untraced(|| self.spawn(async move { handle.acknowledge(peer, bytes, round_trip.await) }));
    }

    fn acknowledge(&self, peer: Life, bytes: usize, round_trip: Option<Duration>) {
        let mut backlogs = lock(&self.backlogs().0);
        // A successor with the same node id must not get the events that were queued for this process.
        if !self.is_peer(peer) {
            backlogs.remove(&peer);
        }
        let Some(backlog) = backlogs.get_mut(&peer) else { return };
        // The probe can be older than the backlog, if the peer has left the view and returned.
        backlog.probes = backlog.probes.saturating_sub(1);
        backlog.sent_bytes = backlog.sent_bytes.saturating_sub(bytes);
        if let Some(round_trip) = round_trip {
            backlog.window.adapt(round_trip, !backlog.queue.is_empty());
        }
        self.fill_window(peer, backlog);
    }
}
