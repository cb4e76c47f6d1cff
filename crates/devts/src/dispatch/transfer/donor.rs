//! The donor's side of state transfer: serves snapshots of this node's state to other members. Snapshots are
//! taken while no handler is running.
//!
//! A request waits until the state contains every event that the requester already has. Otherwise the
//! requester would lose events by restoring the snapshot.

use crate::diagnostics::awaited::NO_STATE;
use crate::dispatch::Dispatch;
use crate::node_core::turn::{TurnMarker, guard, timed};
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::Gate;
use devts_proto::claim::Vector;
use devts_proto::engine::StateRefusal;
use devts_proto::{Instant, Life};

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

impl Dispatch {
    pub(in crate::dispatch) async fn on_snapshot_request(&mut self, request: StateRequest) {
        self.stop_waiting_for(request.from).await;
        self.push_after(request.deadline.since(Instant::from_origin(self.now)), Item::CheckStateRequests);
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
        let waits_for_own = self.transfer.incoming.iter().any(waits_for_own);
        self.core.set_gate(Gate::Donating, waits_for_own);
    }

    /// Responds to a request, or returns it if it has to keep waiting.
    fn answer(&mut self, request: StateRequest) -> Option<StateRequest> {
        if Instant::from_origin(self.now) >= request.deadline {
            return None;
        }
        let refusal = if !self.hooks.snapshot {
            StateRefusal::NoState
        } else if !self.has_state() {
            StateRefusal::NotReady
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

    fn send_snapshot(&mut self, request: &StateRequest, own_position: u64) {
        let to = request.from;
        let request_id = request.request_id;
        self.core.command(Command::SnapshotStarted { to, request_id });
        let mark = TurnMarker::new(&self.core);
        let result = timed(&self.core, &mut self.now, "snapshot", || guard(mark, || self.node.snapshot()));
        let why = match self.finish_turn(result) {
            Some(Ok((mut state, schema))) => {
                let mut vector = self.event_set.listed.clone();
                vector.extend(self.event_set.forgotten.in_order());
                // The requester may not ignore these origins, and refuses a snapshot that is behind in them.
                for (origin, last) in &request.vector {
                    if self.core.origins.is_ignored(*origin) {
                        let known = vector.entry(*origin).or_default();
                        *known = (*last).max(*known);
                    }
                }
                if let Some(life) = self.life {
                    // A snapshot that this node restored may contain more of its own events.
                    let known = vector.entry(life).or_default();
                    *known = own_position.max(*known);
                }
                self.event_set.gaps.append_to(&mut state);
                let state = state.into();
                return self.core.command(Command::SendSnapshot { to, request_id, vector, state, schema });
            }
            Some(Err(error)) => error.line(),
            None => "`snapshot` panicked".to_owned(),
        };
        let text = format!("cannot take a snapshot: {why}");
        self.core.log_problem(log::Level::Warn, "devts::node", "snapshot", &text);
        // Send the reason first, so that the requester has it when the refusal arrives.
        self.core.command(Command::Announce { key: NO_STATE.into(), value: text });
        self.core.command(Command::RefuseSnapshot { to, request_id, why: StateRefusal::NotReady });
    }
}
