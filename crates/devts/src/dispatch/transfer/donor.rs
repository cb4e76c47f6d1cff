//! The donor's side of state transfer: serves snapshots of this node's state to other members. Snapshots are
//! taken while no handler is running.
//!
//! A request waits until the state contains every event that the requester already has. Otherwise the
//! requester would lose events by restoring the snapshot.
//!
//! At most one snapshot is encoded in the background at a time, which bounds the donor's memory. A request
//! that arrives in the meantime gets that snapshot too if it is recent enough, and otherwise waits for the
//! next.

use crate::api::state_hooks::{Encoded, Snapshot};
use crate::dispatch::Dispatch;
use crate::dispatch::encoding::{encode_in_background, free_in_background};
use crate::event_set::Gaps;
use crate::members::announcement::Announcement;
use crate::node_core::Core;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use crate::sync::within;
use bytes::Bytes;
use devts_proto::claim::Vector;
use devts_proto::engine::StateRefusal;
use devts_proto::{Instant, Life};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often a donor announces that it is still encoding, which restarts the timeouts of its requesters.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(250);
/// The announcements stop after this long, so that an encoding that hangs cannot block a requester forever.
const ANNOUNCE_FOR: Duration = Duration::from_secs(300);

/// A member's request for a snapshot.
#[derive(Debug)]
pub(in crate::dispatch) struct StateRequest {
    pub(in crate::dispatch) from: Life,
    pub(in crate::dispatch) request_id: u64,
    /// The events that the snapshot must contain.
    pub(in crate::dispatch) vector: Vector,
    /// Whether the requester will merge the snapshot. If so, it need not cover `vector`.
    pub(in crate::dispatch) merge: bool,
    /// The time at which the driver rejects the request if it is still unanswered.
    pub(in crate::dispatch) deadline: Instant,
}

/// A snapshot that has been taken, and the requests that it answers.
#[derive(Debug)]
pub(super) struct Donation {
    taken_at: Instant,
    /// The version vector of the snapshot. `gaps` are the events that it is missing nevertheless.
    vector: Vector,
    gaps: Gaps,
    /// The sender and id of each request, and the version vector for its response.
    recipients: Vec<(Life, u64, Vector)>,
}

impl Dispatch {
    pub(in crate::dispatch) async fn on_snapshot_request(&mut self, request: StateRequest) {
        self.stop_waiting_for(request.from).await;
        let left = request.deadline.since(Instant::from_origin(self.scheduler.now()));
        self.push_after(left, Item::CheckStateRequests);
        self.transfer.incoming.push(request);
        self.answer_state_requests();
    }

    /// Responds to all pending requests that are ready.
    pub(in crate::dispatch) fn answer_state_requests(&mut self) {
        if self.transfer.incoming.is_empty() {
            return;
        }
        let requests = std::mem::take(&mut self.transfer.incoming);
        self.transfer.incoming = requests.into_iter().filter_map(|request| self.answer(request)).collect();
        // A request may be waiting only for this node's queue of self-addressed messages to drain. Other
        // tasks could keep that queue filled forever, so they are blocked until the request is served.
        let waits_for_own =
            |request: &StateRequest| request.merge || self.contains(&request.vector, u64::MAX);
        let waits_for_own =
            self.transfer.donation.is_none() && self.transfer.incoming.iter().any(waits_for_own);
        self.core.set_gate(Gate::Donating, waits_for_own);
    }

    /// Responds to a request, or returns it if it has to keep waiting.
    fn answer(&mut self, request: StateRequest) -> Option<StateRequest> {
        if Instant::from_origin(self.scheduler.now()) >= request.deadline {
            return None;
        }
        let refusal = if !self.hooks.snapshot {
            StateRefusal::NoState
        } else if !self.has_state() {
            StateRefusal::NotReady
        } else if let Some(donation) = &self.transfer.donation {
            if !self.may_share(donation, &request) {
                return Some(request);
            }
            self.add_recipient(&request);
            return None;
        } else if request.merge {
            // The snapshot must state exactly which of this node's own events it contains. If it contained an
            // event beyond the stated sequence number, the requester would apply that event twice.
            let Some(own_position) = self.core.outbox().exact_position() else { return Some(request) };
            self.send_snapshot(&request, own_position);
            return None;
        } else {
            let settled = self.core.outbox().exact_position();
            match settled.filter(|count| self.contains(&request.vector, *count)) {
                Some(count) => {
                    self.send_snapshot(&request, count);
                    return None;
                }
                // No events are handled while we wait for a snapshot ourselves, so we would never catch up.
                None if self.transfer.awaits_snapshot() => StateRefusal::NotCovering,
                None => return Some(request),
            }
        };
        self.core.command(Command::RefuseSnapshot {
            to: request.from,
            request_id: request.request_id,
            why: refusal,
        });
        None
    }

    /// Returns whether the state's version vector dominates `vector`. `own_position` is used as the version
    /// vector's entry for this node's own events. Ignored origins cannot change the state, so they do not
    /// count.
    fn contains(&self, vector: &Vector, own_position: u64) -> bool {
        vector.iter().all(|(origin, last)| {
            let have = if self.life == Some(*origin) { own_position } else { self.event_set.last(*origin) };
            have >= *last || self.core.origins.is_ignored(*origin)
        })
    }

    /// Returns whether a snapshot that has already been taken is as good for this request as a new one.
    fn may_share(&self, donation: &Donation, request: &StateRequest) -> bool {
        let covers_request = request.vector.iter().all(|(origin, last)| {
            donation.vector.get(origin).unwrap_or(&0) >= last || self.core.origins.is_ignored(*origin)
        });
        let is_older_than_request = donation.taken_at + self.core.config.donor_timeout < request.deadline;
        if !is_older_than_request {
            return covers_request || request.merge;
        }
        // The requester receives the later events anyway, but neither other changes nor filled gaps.
        covers_request && self.core.event_sourced.load(Relaxed) && donation.gaps == self.event_set.gaps
    }

    fn send_snapshot(&mut self, request: &StateRequest, own_position: u64) {
        self.detect_direct_changes();
        let mut vector = self.event_set.listed.clone();
        vector.extend(self.event_set.forgotten.in_order());
        if let Some(life) = self.life {
            // A snapshot that this node restored may contain more of its own events.
            let known = vector.entry(life).or_default();
            *known = own_position.max(*known);
        }
        let gaps = self.event_set.gaps.clone();
        let taken_at = Instant::from_origin(self.scheduler.now());
        self.transfer.donation =
            Some(Donation { taken_at, vector, gaps: gaps.clone(), recipients: Vec::new() });
        self.add_recipient(request);
        match self.take_snapshot(Ok) {
            Ok(Snapshot::Encoded(encoded)) => self.on_snapshot_encoded(Ok(with_gaps(encoded, &gaps))),
            Ok(frozen) => _ = self.core.tasks.spawn(encode_for_peers(self.core.clone(), frozen, gaps)),
            Err(why) => self.on_snapshot_encoded(Err(why)),
        }
    }

    fn add_recipient(&mut self, &StateRequest { from, request_id, vector: ref wanted, .. }: &StateRequest) {
        let donation = self.transfer.donation.as_mut().expect("a snapshot has been taken");
        let mut vector = donation.vector.clone();
        // The requester may not ignore these origins, and refuses a snapshot that is behind in them.
        for (origin, last) in wanted.iter().filter(|(origin, _)| self.core.origins.is_ignored(**origin)) {
            let known = vector.entry(*origin).or_default();
            *known = (*last).max(*known);
        }
        donation.recipients.push((from, request_id, vector));
        self.core.command(Command::SnapshotStarted { to: from, request_id });
    }

    /// Sends the snapshot to its recipients, or refuses their requests if it has failed.
    pub(in crate::dispatch) fn on_snapshot_encoded(&mut self, encoded: Result<(Bytes, String), String>) {
        let Donation { recipients, .. } = self.transfer.donation.take().expect("a snapshot has been taken");
        match encoded {
            Ok((state, schema)) => {
                free_in_background(&self.core, &state);
                for (to, request_id, vector) in recipients {
                    let state = state.clone();
                    self.core.command(Command::SendSnapshot {
                        to,
                        request_id,
                        vector,
                        state,
                        schema: schema.clone(),
                    });
                }
            }
            Err(why) => {
                let text = format!("cannot take a snapshot: {why}");
                self.core.log_problem(log::Level::Warn, "devts::node", "snapshot", &text);
                // Send the reason first, so that the requesters have it when the refusals arrive.
                self.core.command(Command::Announce(Announcement::SnapshotFailure(Some(text))));
                for (to, request_id, _) in recipients {
                    self.core.command(Command::RefuseSnapshot {
                        to,
                        request_id,
                        why: StateRefusal::NotReady,
                    });
                }
            }
        }
    }
}

/// Returns the snapshot as it is sent, and its schema.
fn with_gaps((mut state, schema): Encoded, gaps: &Gaps) -> (Bytes, String) {
    gaps.append_to(&mut state);
    (state.into(), schema)
}

/// Encodes a snapshot, and announces in the meantime that this node is doing so.
async fn encode_for_peers(core: Arc<Core>, frozen: Snapshot, gaps: Gaps) {
    let announce = |elapsed| core.command(Command::Announce(Announcement::EncodingSnapshot(elapsed)));
    let mut encoding = pin!(encode_in_background(&core, frozen, move |encoded| with_gaps(encoded, &gaps)));
    let mut waited = Duration::ZERO;
    let encoded = loop {
        if let Some(encoded) = within(&*core.runtime, ANNOUNCE_EVERY, encoding.as_mut()).await {
            break encoded;
        }
        waited += ANNOUNCE_EVERY;
        if waited <= ANNOUNCE_FOR {
            announce(Some(waited));
        }
    };
    announce(None);
    core.mailbox.push(Item::SnapshotEncoded(encoded));
}
