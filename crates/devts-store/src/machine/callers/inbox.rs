//! The commands in the node's inbox. Those of one issuer are applied in their order there.

use crate::error::StoreError;
use crate::machine::erased::AnyReply;
use crate::support::inbox::{self, Queued};
use crate::support::lanes::Issuer;
use crate::support::overload::Priority;
use bytes::{Bytes, BytesMut};
use devts::__private::Waiting;
use futures_channel::oneshot::Sender;
use std::time::Duration;

/// The size that is charged per request in addition to its command.
const OVERHEAD: usize = 256;
/// Commands up to this size are moved into shared buffers of [`BUFFER_BYTES`]. Otherwise the node would free
/// what each caller has allocated, and their threads would contend for the locks of the allocator.
const SMALL_BYTES: usize = 512;
const BUFFER_BYTES: usize = 8 << 10;

pub(crate) type Arrivals = inbox::Arrivals<Request>;
pub(crate) type Outcome = Result<Box<dyn AnyReply>, StoreError>;

/// A command that a local caller wants to have applied.
pub(crate) struct Request {
    pub(crate) command: Bytes,
    pub(crate) makes_room: bool,
    pub(crate) priority: Priority,
    pub(crate) issuer: Issuer,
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
}

impl Queued for Request {
    /// The unused part of the latest shared buffer.
    type Shared = BytesMut;

    fn bytes(&self) -> usize {
        self.command.len() + OVERHEAD
    }

    fn is_cancelled(&self) -> bool {
        self.reply.is_canceled()
    }

    fn on_push(&mut self, buffer: &mut BytesMut) {
        if self.command.len() <= SMALL_BYTES {
            if buffer.capacity() < self.command.len() {
                *buffer = BytesMut::with_capacity(BUFFER_BYTES);
            }
            buffer.extend_from_slice(&self.command);
            self.command = buffer.split().freeze();
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::support::inbox::{Inbox, PRUNED_BYTES};
    use futures_channel::oneshot::{Canceled, Receiver, channel};
    use std::sync::Arc;

    pub(in crate::machine::callers) const DEADLINE: Duration = Duration::from_secs(10);

    pub(in crate::machine::callers) fn request(command: impl Into<Bytes>) -> (Request, Receiver<Outcome>) {
        let (reply, outcome) = channel();
        let command = command.into();
        let priority = Priority::Ordinary;
        (
            Request {
                command,
                makes_room: false,
                priority,
                issuer: Issuer::ThisNode,
                timeout: DEADLINE,
                deadline: DEADLINE,
                reply,
            },
            outcome,
        )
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
        assert!(arrivals.size().1 < PRUNED_BYTES + 2 * large.len());
        assert_eq!(arrivals.take()[0].command, "awaited");
    }
}
