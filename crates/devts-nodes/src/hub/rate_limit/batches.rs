//! Lets concurrent operations for one owner share a request.
//!
//! Most of the cost of a request is in system calls and wake-ups, whatever it contains. An operation is sent
//! at once if no request to its owner is in flight. Otherwise it joins a batch, which leaves with the next
//! response of that owner, as in Nagle's algorithm, or after [`MAX_DELAY`].

use super::events::{Batch, Check, Operation, Verdict};
use devts::errors::RequestError;
use devts::{Cluster, NodeId};
use devts_store::__private::sync::lock;
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// The most that sharing adds to a check, however far away or slow its owner is.
const MAX_DELAY: Duration = Duration::from_millis(2);
/// A batch with this many operations leaves at once.
const MAX_OPERATIONS: usize = 256;

/// `None` if the receiver did not apply the operation.
type Response = Result<Option<Verdict>, RequestError>;
/// The owner, and the timeout that the operations of a batch have in common.
type Destination = (NodeId, Duration);

/// The destinations with requests in flight.
#[derive(Default)]
pub(super) struct Batches(Mutex<BTreeMap<Destination, Traffic>>);

#[derive(Default)]
struct Traffic {
    /// The number of [`Flight`]s.
    flights: usize,
    open: Option<OpenBatch>,
}

/// A batch that further operations can join. Dropping it sends the batch.
struct OpenBatch {
    members: mpsc::UnboundedSender<Member>,
    len: usize,
    _hold: oneshot::Sender<()>,
}

struct Member {
    operation: (Check, Operation),
    caller: oneshot::Sender<Response>,
}

/// A request, from the moment that it has an operation until it completes or is cancelled.
struct Flight {
    batches: Arc<Batches>,
    destination: Destination,
}

impl Batches {
    pub(super) async fn send(
        self: &Arc<Self>,
        cluster: &Cluster,
        owner: NodeId,
        operation: (Check, Operation),
        timeout: Duration,
    ) -> Response {
        let destination = (owner, timeout);
        if let Some(_flight) = self.start_if_idle(destination) {
            let verdicts = cluster.request(owner, Batch(vec![operation])).timeout(timeout).await?;
            return Ok(verdicts.first().copied().flatten());
        }
        let (caller, response) = oneshot::channel();
        self.join(cluster, destination, Member { operation, caller });
        // The task of a batch is aborted only when the node stops.
        response.await.unwrap_or(Err(RequestError::Stopped))
    }

    fn start_if_idle(self: &Arc<Self>, destination: Destination) -> Option<Flight> {
        let mut destinations = lock(&self.0);
        let traffic = destinations.entry(destination).or_default();
        (traffic.flights == 0).then(|| self.start(destination, traffic))
    }

    fn start(self: &Arc<Self>, destination: Destination, traffic: &mut Traffic) -> Flight {
        traffic.flights += 1;
        Flight { batches: self.clone(), destination }
    }

    /// Adds a member to the open batch, or opens one.
    fn join(self: &Arc<Self>, cluster: &Cluster, destination: Destination, mut member: Member) {
        let mut destinations = lock(&self.0);
        let traffic = destinations.entry(destination).or_default();
        if let Some(open) = traffic.open.as_mut().filter(|open| open.len < MAX_OPERATIONS) {
            open.len += 1;
            // This fails if the batch has left after `MAX_DELAY`.
            let Err(closed) = open.members.unbounded_send(member) else { return };
            member = closed.into_inner();
        }
        let (members, receiver) = mpsc::unbounded();
        let (hold, released) = oneshot::channel();
        members.unbounded_send(member).expect("the receiver is still here");
        // The request in flight may have completed since the caller looked.
        let open = (traffic.flights > 0).then_some(OpenBatch { members, len: 1, _hold: hold });
        let previous = std::mem::replace(&mut traffic.open, open);
        let flight = self.start(destination, traffic);
        drop(destinations);
        drop(previous);
        cluster.spawn(flight.send(cluster.clone(), cluster.now(), receiver, released));
    }
}

impl Flight {
    async fn send(
        self,
        cluster: Cluster,
        opened: Duration,
        mut members: mpsc::UnboundedReceiver<Member>,
        released: oneshot::Receiver<()>,
    ) {
        let (owner, timeout) = self.destination;
        select(released, pin!(cluster.sleep(MAX_DELAY.min(timeout / 8)))).await;
        members.close();
        let members: Vec<Member> = members.collect().await;
        let waiting = members.into_iter().filter(|member| !member.caller.is_canceled());
        let (operations, mut callers): (Vec<_>, Vec<_>) =
            waiting.map(|member| (member.operation, member.caller)).unzip();
        if operations.is_empty() {
            return;
        }
        let remaining = timeout.saturating_sub(cluster.now().saturating_sub(opened));
        let request = cluster.request(owner, Batch(operations)).timeout(remaining);
        // The request is cancelled with its last caller, so that it does not keep its slot at the owner.
        let Either::Left((verdicts, _)) = select(pin!(request), all_cancelled(&mut callers)).await else {
            return;
        };
        drop(self);
        for (position, caller) in callers.into_iter().enumerate() {
            let verdict = verdicts.as_ref().map(|verdicts| verdicts.get(position).copied().flatten());
            _ = caller.send(verdict.map_err(RequestError::clone));
        }
    }
}

fn all_cancelled(callers: &mut [oneshot::Sender<Response>]) -> impl Future<Output = ()> + Unpin {
    poll_fn(move |cx| match callers.iter_mut().all(|caller| caller.poll_canceled(cx).is_ready()) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
}

impl Drop for Flight {
    fn drop(&mut self) {
        let mut destinations = lock(&self.batches.0);
        let traffic = destinations.get_mut(&self.destination).expect("the flight was counted");
        traffic.flights -= 1;
        let open = traffic.open.take();
        if traffic.flights == 0 {
            destinations.remove(&self.destination);
        }
        // Releasing the batch wakes its task, so the lock goes first.
        drop(destinations);
        drop(open);
    }
}
