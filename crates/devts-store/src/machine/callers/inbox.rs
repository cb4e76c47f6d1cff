//! The queue from the callers' tasks to the node. Its order is the order in which commands are applied.

use crate::error::StoreError;
use crate::machine::erased::AnyReply;
use crate::support::sync::lock;
use bytes::{Bytes, BytesMut};
use devts::__private::Waiting;
use futures_channel::oneshot::Sender;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Cancelled requests are removed once the inbox exceeds this size.
const PRUNED_BYTES: usize = 8 << 20;
/// The size that is charged per request in addition to its command.
const OVERHEAD: usize = 256;
/// Commands up to this size are moved into shared buffers of [`BUFFER_BYTES`]. Otherwise the node would free
/// what each caller has allocated, and their threads would contend for the locks of the allocator.
const SMALL_BYTES: usize = 512;
const BUFFER_BYTES: usize = 8 << 10;

pub(crate) type Outcome = Result<Box<dyn AnyReply>, StoreError>;

/// A command that a local caller wants to have applied.
pub(crate) struct Request {
    pub(crate) command: Bytes,
    pub(crate) makes_room: bool,
    pub(crate) timeout: Duration,
    pub(crate) deadline: Duration,
    /// Dropped without an outcome if the node stops.
    pub(crate) reply: Sender<Outcome>,
}

impl Request {
    pub(crate) fn waiting(&self, now: Duration) -> Waiting {
        Waiting {
            waited: self.timeout.saturating_sub(self.deadline.saturating_sub(now)),
            timeout: self.timeout,
        }
    }

    fn cost(&self) -> usize {
        self.command.len() + OVERHEAD
    }
}

/// Shared by all handles of a node. Each request belongs to a caller that waits for it, so the inbox only has
/// to bound the requests that were cancelled.
#[derive(Default)]
pub(crate) struct Inbox(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    requests: Vec<Request>,
    bytes: usize,
    /// The size that the last removal of cancelled requests has left.
    kept_bytes: usize,
    /// The unused part of the latest shared buffer.
    buffer: BytesMut,
}

impl Queue {
    fn copy_to_buffer(&mut self, command: &[u8]) -> Bytes {
        if self.buffer.capacity() < command.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        self.buffer.extend_from_slice(command);
        self.buffer.split().freeze()
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

impl Inbox {
    /// Appends a request. If the inbox was empty, the caller must pass the result to the node.
    pub(crate) fn push(self: &Arc<Inbox>, mut request: Request) -> Option<Arrivals> {
        let mut queue = lock(&self.0);
        let was_empty = queue.requests.is_empty();
        if queue.bytes > PRUNED_BYTES.max(2 * queue.kept_bytes) {
            queue.requests.retain(|request| !request.reply.is_canceled());
            queue.bytes = queue.requests.iter().map(Request::cost).sum();
            queue.kept_bytes = queue.bytes;
        }
        if request.command.len() <= SMALL_BYTES {
            request.command = queue.copy_to_buffer(&request.command);
        }
        queue.bytes += request.cost();
        queue.requests.push(request);
        was_empty.then(|| Arrivals(Some(self.clone())))
    }

    fn take(&self) -> Vec<Request> {
        let mut queue = lock(&self.0);
        queue.bytes = 0;
        queue.kept_bytes = 0;
        let next = Vec::with_capacity(queue.requests.len()); // the same callers tend to return
        std::mem::replace(&mut queue.requests, next)
    }
}

/// A token for draining an inbox. Exactly one exists while the inbox has requests.
///
/// The node keeps it until it can send a batch, so later callers need no turn. A node that has stopped drops
/// it, which fails the requests.
pub(crate) struct Arrivals(Option<Arc<Inbox>>);

impl Arrivals {
    pub(super) fn take(mut self) -> Vec<Request> {
        self.0.take().map(|inbox| inbox.take()).unwrap_or_default()
    }

    /// Returns the approximate size of the requests.
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |inbox| lock(&inbox.0).bytes)
    }
}

impl Drop for Arrivals {
    fn drop(&mut self) {
        drop(self.0.take().map(|inbox| inbox.take()));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use futures_channel::oneshot::{Canceled, Receiver, channel};

    pub(in crate::machine::callers) const DEADLINE: Duration = Duration::from_secs(10);

    pub(in crate::machine::callers) fn request(command: impl Into<Bytes>) -> (Request, Receiver<Outcome>) {
        let (reply, outcome) = channel();
        let command = command.into();
        (Request { command, makes_room: false, timeout: DEADLINE, deadline: DEADLINE, reply }, outcome)
    }

    #[test]
    fn requests_fail_if_the_node_never_takes_them() {
        let inbox = Arc::new(Inbox::default());
        let (first, _outcome) = request("a");
        let (second, mut outcome) = request("b");
        let arrivals = inbox.push(first);
        assert!(arrivals.is_some() && inbox.push(second).is_none());
        drop(arrivals);
        assert!(matches!(outcome.try_recv(), Err(Canceled)));
        assert!(inbox.push(request("c").0).is_some());
    }

    #[test]
    fn cancelled_requests_do_not_pile_up_while_the_node_is_blocked() {
        let inbox = Arc::new(Inbox::default());
        let (awaited, _outcome) = request("awaited");
        let arrivals = inbox.push(awaited).unwrap();
        let large = Bytes::from(vec![0; 1 << 20]);
        for _ in 0..100 {
            assert!(inbox.push(request(large.clone()).0).is_none());
        }
        assert!(arrivals.bytes() < PRUNED_BYTES + 2 * large.len());
        assert_eq!(arrivals.take()[0].command, "awaited");
    }
}
