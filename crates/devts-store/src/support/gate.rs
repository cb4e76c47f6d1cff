//! Limits the calls that a client has in flight, and lets further ones wait in a lane for each issuer.
//!
//! Here they can still be refused without any effect. If they polled their receiver instead, the retries
//! would add to its load, and would leave no capacity for the requests of leases, elections and the status.

use super::byte_limit::{ByteLimit, Flight};
use super::lanes::{Issuer, Lanes};
use super::overload::{Excess, report_refusals};
use super::sync::lock;
use devts::__private::Waiting;
use devts::Cluster;
use futures_channel::oneshot;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A call that wants to pass a [`Gate`].
#[derive(Clone, Copy, Debug)]
pub struct Applicant {
    pub bytes: usize,
    /// How many such calls may be in flight, however small they are.
    pub limit: usize,
    pub started: Duration,
    pub timeout: Duration,
}

/// Each waiting call belongs to a caller, and leaves the queue when that caller gives up.
#[derive(Debug, Default)]
pub struct Gate(Mutex<State>);

/// The calls of one issuer.
#[derive(Debug, Default)]
struct Calls {
    /// By their numbers. Dropping the sender admits the call.
    waiting: BTreeMap<u64, (Applicant, oneshot::Sender<()>)>,
    bytes_in_flight: usize,
}

impl Calls {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.bytes_in_flight == 0
    }
}

#[derive(Debug, Default)]
struct State {
    in_flight: InFlight,
    lanes: Lanes<Calls>,
    last_number: u64,
    served: u64,
}

/// The calls in flight of all issuers.
#[derive(Debug, Default)]
struct InFlight {
    calls: usize,
    bytes: usize,
    byte_limit: ByteLimit,
}

impl InFlight {
    /// Counts a call as in flight if it fits.
    ///
    /// An issuer may use its equal share of the bytes, or send one call that is larger, even if the others
    /// have used up the limit. Otherwise its calls would wait for theirs twice: here, and again at the
    /// receiver. That at most doubles the limit.
    fn try_admit(&mut self, call: Applicant, of_issuer: &mut Calls, issuers: usize) -> bool {
        let limit = self.byte_limit.get();
        let is_own_share =
            of_issuer.bytes_in_flight == 0 || of_issuer.bytes_in_flight + call.bytes <= limit / issuers;
        let has_bytes = self.bytes + call.bytes <= limit || (is_own_share && self.bytes < 2 * limit);
        let fits = self.calls == 0 || (self.calls < call.limit && has_bytes);
        if fits {
            self.calls += 1;
            self.bytes += call.bytes;
            of_issuer.bytes_in_flight += call.bytes;
        }
        fits
    }
}

impl State {
    /// Admits the next waiting call that fits, and returns its sender.
    fn admit_next(&mut self) -> Option<oneshot::Sender<()>> {
        let issuers = self.lanes.iter().count();
        self.lanes.pop(|calls| {
            let next = calls.waiting.values().next()?.0;
            if !self.in_flight.try_admit(next, calls, issuers) {
                return None;
            }
            let (_, (_, sender)) = calls.waiting.pop_first()?;
            Some(sender)
        })
    }
}

/// A place in the queue, and later a share of the capacity. Dropping it gives up either.
#[derive(Debug)]
pub struct Ticket {
    gate: Arc<Gate>,
    issuer: Issuer,
    number: u64,
    bytes: usize,
    has_waited: bool,
    /// Set once the call has passed.
    flight: Option<Flight>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    Congested,
    /// The receiver has served no call meanwhile.
    Stalled,
}

impl Gate {
    /// Waits until the call may be sent.
    ///
    /// # Errors
    ///
    /// Fails if the call has to wait too long.
    pub async fn enter(self: &Arc<Gate>, node: &Cluster, call: Applicant) -> Result<Ticket, Refused> {
        self.enter_lane(node, Issuer::ThisNode, call).await
    }

    pub(crate) async fn enter_lane(
        self: &Arc<Gate>,
        node: &Cluster,
        issuer: Issuer,
        call: Applicant,
    ) -> Result<Ticket, Refused> {
        let (ticket, admission) = self.enqueue(issuer, call);
        let Some(admission) = admission else { return Ok(ticket.sent(call, node.now())) };
        let served = lock(&self.0).served;
        let waiting = || Waiting { waited: node.now().saturating_sub(call.started), timeout: call.timeout };
        let is_admitted = node.with_timeout(waiting().time_until_late(), admission).await.is_ok();
        let must_refuse = self.must_refuse(issuer, waiting(), node.now());
        match (must_refuse, is_admitted) {
            (false, true) => Ok(ticket.sent(call, node.now())),
            (false, false) if lock(&self.0).served == served => Err(Refused::Stalled),
            _ => Err(Refused::Congested),
        }
    }

    pub fn is_overloaded(&self, now: Duration) -> bool {
        lock(&self.0).lanes.is_overloaded(now)
    }

    /// Reports a call that fails with `Busy`.
    pub(crate) fn report_refusal(&self, node: &Cluster, excess: Excess) {
        report_refusals(node, 1, self.is_overloaded(node.now()).then_some(excess));
    }

    /// Also returns what the call has to wait for, unless it is admitted at once.
    fn enqueue(self: &Arc<Gate>, issuer: Issuer, call: Applicant) -> (Ticket, Option<oneshot::Receiver<()>>) {
        let State { in_flight, lanes, last_number, .. } = &mut *lock(&self.0);
        *last_number += 1;
        lanes.prune(Calls::is_empty, call.started);
        let issuers = lanes.iter().count().max(1);
        let calls = &mut lanes.of(issuer).calls;
        let has_waited = !(calls.waiting.is_empty() && in_flight.try_admit(call, calls, issuers));
        let ticket = Ticket {
            gate: self.clone(),
            issuer,
            number: *last_number,
            bytes: call.bytes,
            has_waited,
            flight: None,
        };
        if !has_waited {
            return (ticket, None);
        }
        let (sender, admission) = oneshot::channel();
        calls.waiting.insert(ticket.number, (call, sender));
        (ticket, Some(admission))
    }

    fn must_refuse(&self, issuer: Issuer, call: Waiting, now: Duration) -> bool {
        let State { lanes, served, .. } = &mut *lock(&self.0);
        lanes.of(issuer).overload.must_refuse(call, *served, now)
    }
}

impl Ticket {
    fn sent(mut self, call: Applicant, now: Duration) -> Ticket {
        self.flight =
            Some(Flight { sent_at: now, bytes: lock(&self.gate.0).in_flight.bytes, timeout: call.timeout });
        self
    }

    pub fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Ends a call that the receiver has served. Without such calls, a long queue is an outage.
    pub fn served(self, now: Duration) {
        let mut state = lock(&self.gate.0);
        state.served += 1;
        self.flight.into_iter().for_each(|flight| state.in_flight.byte_limit.on_end(flight, now));
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // Dropping these wakes their tasks, so they outlast the lock.
        let mut admitted = Vec::new();
        let state = &mut *lock(&self.gate.0);
        let calls = &mut state.lanes.of(self.issuer).calls;
        if calls.waiting.remove(&self.number).is_none() {
            calls.bytes_in_flight -= self.bytes;
            state.in_flight.calls -= 1;
            state.in_flight.bytes -= self.bytes;
        }
        admitted.extend(std::iter::from_fn(|| state.admit_next()));
    }
}

#[cfg(test)]
mod tests {
    use super::{Applicant, Arc, Duration, Gate, Issuer, lock};

    fn call(bytes: usize) -> Applicant {
        Applicant { bytes, limit: 10, started: Duration::ZERO, timeout: Duration::MAX }
    }

    #[test]
    fn client_uses_its_share_of_the_bytes_although_another_issuer_has_taken_all() {
        let gate = Arc::new(Gate::default());
        let client = Issuer::Client(devts::NodeId::new(1).unwrap());
        let own = [8 << 20, 1].map(|bytes| gate.enqueue(Issuer::ThisNode, call(bytes)).0);
        let of_client = [1 << 20, 3 << 20, 1].map(|bytes| gate.enqueue(client, call(bytes)).0);
        assert_eq!(own.each_ref().map(|ticket| ticket.has_waited), [false, true]);
        assert_eq!(of_client.each_ref().map(|ticket| ticket.has_waited), [false, false, true]);
    }

    #[test]
    fn many_clients_at_most_double_the_limit() {
        let gate = Arc::new(Gate::default());
        let client = |number| Issuer::Client(devts::NodeId::new(number).unwrap());
        let tickets = Vec::from_iter((1..=9).map(|number| gate.enqueue(client(number), call(4 << 20)).0));
        assert_eq!(tickets.iter().filter(|ticket| !ticket.has_waited).count(), 4);
    }

    #[test]
    fn calls_pass_in_order_and_cancelled_ones_keep_no_capacity() {
        let gate = Arc::new(Gate::default());
        let (first, _) = gate.enqueue(Issuer::ThisNode, call(4 << 20));
        let (large, _) = gate.enqueue(Issuer::ThisNode, call(8 << 20));
        let (small, admission) = gate.enqueue(Issuer::ThisNode, call(1));
        let mut admission = admission.expect("it must not overtake the large call");
        assert_eq!(admission.try_recv(), Ok(None));
        drop(large);
        assert!(admission.try_recv().is_err());
        drop((first, small));
        assert_eq!(lock(&gate.0).in_flight.bytes, 0);
    }
}
