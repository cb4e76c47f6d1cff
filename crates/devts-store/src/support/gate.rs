//! Limits the requests that a client has in flight, and lets further ones wait in arrival order.
//!
//! The receiver would refuse them anyway. But their retries would add to its load, would let any call
//! overtake any other, and would leave no capacity for the requests of leases, elections and the status.

use super::overload::{Excess, report_refusals};
use super::sync::lock;
use devts::__private::{Overload, Waiting};
use devts::Cluster;
use futures_channel::oneshot;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The size of the requests in flight. A leader takes no more than this either.
const CAPACITY: usize = 8 << 20;

/// A call that wants to pass a [`Gate`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applicant {
    pub(crate) bytes: usize,
    /// How many such calls may be in flight, however small they are.
    pub(crate) limit: usize,
    pub(crate) started: Duration,
    pub(crate) timeout: Duration,
}

/// Each waiting call belongs to a caller, and leaves the queue when that caller gives up.
#[derive(Debug, Default)]
pub(crate) struct Gate(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    used: usize,
    /// The cost of each waiting call, by its number. Dropping the sender admits the call.
    waiting: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
    last_number: u64,
    served: u64,
    overload: Overload,
}

/// A place in the queue, and later a share of the capacity. Dropping it gives up either.
#[derive(Debug)]
pub(crate) struct Ticket {
    gate: Arc<Gate>,
    number: u64,
    cost: usize,
}

impl Gate {
    /// Waits until the call may be sent. Returns `None` if it is refused, because it has waited too long.
    pub(crate) async fn enter(self: &Arc<Gate>, node: &Cluster, call: Applicant) -> Option<Ticket> {
        let (ticket, admission) = self.enqueue(call.bytes.clamp(CAPACITY / call.limit, CAPACITY));
        let Some(admission) = admission else { return Some(ticket) };
        let waiting = || Waiting { waited: node.now().saturating_sub(call.started), timeout: call.timeout };
        let is_admitted = node.with_timeout(waiting().time_until_late(), admission).await.is_ok();
        let must_refuse = self.must_refuse(waiting(), node.now());
        (is_admitted && !must_refuse).then_some(ticket)
    }

    pub(crate) fn is_overloaded(&self, now: Duration) -> bool {
        lock(&self.0).overload.is_overloaded(now)
    }

    /// Reports a call that fails with `Busy`.
    pub(crate) fn report_refusal(&self, node: &Cluster, excess: Excess) {
        report_refusals(node, 1, self.is_overloaded(node.now()).then_some(excess));
    }

    /// Also returns what the call has to wait for, unless it is admitted at once.
    fn enqueue(self: &Arc<Gate>, cost: usize) -> (Ticket, Option<oneshot::Receiver<()>>) {
        let mut state = lock(&self.0);
        state.last_number += 1;
        let ticket = Ticket { gate: self.clone(), number: state.last_number, cost };
        if state.waiting.is_empty() && state.used + cost <= CAPACITY {
            state.used += cost;
            return (ticket, None);
        }
        let (sender, admission) = oneshot::channel();
        state.waiting.insert(ticket.number, (cost, sender));
        (ticket, Some(admission))
    }

    fn must_refuse(&self, call: Waiting, now: Duration) -> bool {
        let State { overload, served, .. } = &mut *lock(&self.0);
        overload.must_refuse(call, *served, now)
    }
}

impl Ticket {
    /// Ends a call that the receiver has served. Without such calls, a long queue is an outage.
    pub(crate) fn served(self) {
        lock(&self.gate.0).served += 1;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // Dropping these wakes their tasks, so they outlast the lock.
        let mut admitted = Vec::new();
        let State { used, waiting, .. } = &mut *lock(&self.gate.0);
        if waiting.remove(&self.number).is_none() {
            *used -= self.cost;
        }
        while let Some(next) = waiting.first_entry().filter(|next| *used + next.get().0 <= CAPACITY) {
            let (cost, sender) = next.remove();
            *used += cost;
            admitted.push(sender);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, CAPACITY, Gate, lock};

    #[test]
    fn calls_pass_in_order_and_cancelled_ones_keep_no_capacity() {
        let gate = Arc::new(Gate::default());
        let (first, _) = gate.enqueue(CAPACITY / 2);
        let (large, _) = gate.enqueue(CAPACITY);
        let (small, admission) = gate.enqueue(1);
        let mut admission = admission.expect("it must not overtake the large call");
        assert_eq!(admission.try_recv(), Ok(None));
        drop(large);
        assert!(admission.try_recv().is_err());
        drop((first, small));
        assert_eq!(lock(&gate.0).used, 0);
    }
}
