//! The queue from the driver and callers to dispatch. Dispatch takes all items at once.
//!
//! The mailbox has no limit of its own. Peers are limited by their credit, and local callers by the outbox.

use crate::event_set::{Generation, Lineage};
use crate::members::member::PeerEvent;
use crate::message::rejected::Rejected;
use crate::queues::command::Replied;
use crate::queues::endpoint::Endpoint;
use crate::queues::skipped::QueuedSkip;
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use crate::unread::UnreadRank;
use bytes::Bytes;
use devts_proto::claim::{TypeEntry, Vector};
use devts_proto::engine::StateRefusal;
use devts_proto::sorted::SortedSet;
use devts_proto::{Instant, Life, NodeId, RequestId};
use futures_util::task::AtomicWaker;
use std::any::Any;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

/// The maximum size of one batch of events that this node has emitted to itself. It is small because other
/// items have to wait until the whole batch has been handled.
const MAX_OWN: usize = 4 << 10;

/// When a request has arrived at this node, and when it times out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestTimes {
    pub(crate) arrived: Instant,
    pub(crate) deadline: Instant,
}

/// A send or request from a peer.
#[derive(Debug)]
pub(crate) struct PeerCall {
    /// `None` for a send.
    pub(crate) request: Option<(RequestId, RequestTimes)>,
    pub(crate) body: Bytes,
    /// The flow control credit to return to the peer once the call has been handled, in bytes.
    pub(crate) cost: usize,
}

/// A request from this node to itself.
#[derive(Debug)]
pub(crate) struct RequestToSelf {
    /// The call id.
    pub(crate) id: RequestId,
    pub(crate) times: RequestTimes,
    pub(crate) tx: Sender<Replied>,
}

/// The state of the cluster at the time when this node joined it.
#[derive(Debug, Default)]
pub(crate) struct JoinPoint {
    /// The events emitted before the join that are not sent to this node. Cleared when the join completes.
    pub(crate) baseline: Vector,
    /// The origins in `baseline` whose events this node may handle or follow.
    pub(crate) needed: SortedSet<Life>,
    /// The sponsor's positions in the origins that are not ignored, if this node fetches the events up to
    /// them. `baseline` then ends where those events start.
    pub(crate) target: Option<Vector>,
    /// Whether a node of the joiner's kind may have had a state. If the joiner has to start empty, the events
    /// before the join that it needs are then a gap.
    pub(crate) may_have_predecessor: bool,
    /// Whether this node was offline for so long that other processes may have emitted events, left, and been
    /// dropped from the cluster's version vectors in the meantime. `baseline` does not list such events.
    pub(crate) was_away: bool,
    /// Whether the sponsor is missing events that this node can supply only in a snapshot.
    pub(crate) is_needed_as_donor: bool,
}

/// An item for dispatch.
#[derive(Debug)]
pub(crate) enum Item {
    /// This node has joined as `life`.
    Joined { life: Life, donors: Vec<NodeId>, join: Box<JoinPoint> },
    /// Event types of an origin, starting at index `first`.
    Types { origin: Life, first: u16, entries: Vec<TypeEntry> },
    /// New event types of this node.
    OwnTypes(Vec<TypeEntry>),
    /// The schema of a peer's state.
    StateSchema { of: Life, schema: String },
    /// A peer's gap rank, which grows with the number of events missing from its state: see
    /// `dispatch::transfer::gaps`.
    Rank { of: NodeId, rank: u64 },
    /// A peer has announced which backups its state was restored from.
    Generation { of: Life, generation: Generation },
    /// A peer has announced the lineages of its state.
    Lineages { of: Life, lineages: Vec<Lineage> },
    /// The delay before fetching a state of another lineage is over.
    CheckLineages,
    /// The next request of a backup or a restore is due.
    Backup,
    /// How much of its state a peer has left unread.
    UnreadRank { of: Life, rank: UnreadRank },
    /// The periodic check of what this node has left unread.
    CheckUnread,
    /// The next events of an origin. `via` is the peer to return the credit to, or `None` if
    /// [`Mailbox::prepay`] has already returned it.
    Events { origin: Life, first: u64, count: u32, events: Bytes, via: Option<NodeId> },
    /// The events `first..=last` that this node emitted to all members including itself, in wire format.
    OwnEvents { first: u64, last: u64, events: Vec<u8> },
    /// Events that no reachable member has any more. Without `may_search`, they are reported without a search
    /// for a snapshot.
    Gap { origin: Life, first: u64, last: u64, may_search: bool },
    /// Events that the driver has dropped or never received, because this node has no use for them.
    Skipped { origin: Life, skip: QueuedSkip },
    /// The origin has departed and the cluster no longer tracks its events, so its bookkeeping can be
    /// dropped.
    Forgotten { origin: Life },
    /// One or more consecutive sends and requests from a peer, all of the same event type.
    Calls { from: Life, ty: u16, first: PeerCall, more: VecDeque<PeerCall> },
    /// A call from a peer that opens a channel.
    Open { from: Life, ty: u16, body: Bytes, endpoint: Arc<Endpoint>, cost: usize },
    /// A send or request from this node to itself.
    OwnCall { ty: u16, body: Bytes, request: Option<RequestToSelf> },
    /// A call that opens a channel from this node to itself.
    OwnOpen { ty: u16, body: Bytes, endpoint: Arc<Endpoint> },
    /// A membership change or other notification for the `peer` hook.
    Peer(PeerEvent),
    /// A notification for the `rejected` hook.
    Rejected(Rejected),
    /// A closure to run with exclusive access to the node: a type-erased `Job<N>` from `api::handle`.
    Job(Box<dyn Any + Send>),
    /// A peer requests a snapshot. The driver refuses the request at `deadline`.
    SnapshotRequested { from: Life, request_id: u64, vector: Vector, merge: bool, deadline: Instant },
    /// A snapshot for peers has been encoded in the background. Holds the state and its schema, or the reason
    /// for the failure.
    SnapshotEncoded(Result<(Bytes, String), String>),
    /// More of a donor's snapshot has arrived.
    SnapshotProgress { from: NodeId, request_id: u64, received: usize, len: usize },
    /// The timer of a snapshot request has fired.
    SnapshotTimeout { request_id: u64 },
    /// A donor's snapshot. `forgotten` lists the origins in its version vector that have departed and that
    /// the cluster no longer tracks.
    SnapshotReceived { from: NodeId, request_id: u64, vector: Vector, forgotten: Vec<Life>, state: Bytes },
    /// A donor has refused a snapshot request.
    SnapshotRefused { from: NodeId, request_id: u64, why: StateRefusal },
    /// All donors have refused a snapshot request, and it is time to retry them.
    RetryDonors,
    /// Wakes dispatch at the deadline of a snapshot request. Dispatch checks the requests after every item.
    CheckStateRequests,
    /// The wait for stored or missed events has completed or timed out.
    Exchanged,
    /// Checks whether a node without data has to wait for it.
    ReviewWait,
    /// The awaited events precede this item: see
    /// [`Command::AwaitEvents`](super::command::Command::AwaitEvents).
    Awaited(Sender<bool>),
    /// All events that this node was missing in this round of catching up precede this item.
    CaughtUp { round: u64 },
    /// The state may need to be persisted.
    Store,
    /// The shutdown has started. [`Item::Stop`] follows once the accepted requests are answered.
    Stopping,
    /// Dispatch should run the `stopping` hook and exit.
    Stop,
}

impl Item {
    /// Returns the remote incarnation that the item comes from or refers to.
    pub(crate) fn life(&self) -> Option<Life> {
        match self {
            Item::Types { origin: life, .. }
            | Item::StateSchema { of: life, .. }
            | Item::Events { origin: life, .. }
            | Item::Gap { origin: life, .. }
            | Item::Skipped { origin: life, .. }
            | Item::Forgotten { origin: life }
            | Item::Calls { from: life, .. }
            | Item::Open { from: life, .. } => Some(*life),
            Item::Peer(event) => Some(event.life()),
            _ => None,
        }
    }

    /// Returns whether the item is part of an origin's ordered event stream.
    pub(crate) fn concerns_events(&self) -> bool {
        matches!(self, Item::Events { .. } | Item::Gap { .. } | Item::Skipped { .. } | Item::Forgotten { .. })
    }

    /// Returns whether the item reports a member's departure. Such an item must not overtake the events of
    /// that member.
    pub(crate) fn is_end(&self) -> bool {
        matches!(self, Item::Peer(PeerEvent::Left(_) | PeerEvent::Failed(_)))
    }

    /// Returns whether the item is a send, a request or the opening of a channel.
    pub(crate) fn is_call(&self) -> bool {
        matches!(self, Item::Calls { .. } | Item::Open { .. } | Item::OwnCall { .. } | Item::OwnOpen { .. })
    }

    /// Returns whether the item is a closure or a self-addressed message. These keep their relative order.
    pub(crate) fn is_own(&self) -> bool {
        matches!(
            self,
            Item::OwnEvents { .. }
                | Item::OwnCall { .. }
                | Item::OwnOpen { .. }
                | Item::OwnTypes(_)
                | Item::Job(_)
        )
    }

    pub(crate) fn is_dropped_own_request(&self) -> bool {
        matches!(self, Item::OwnCall { request: Some(request), .. } if request.tx.is_closed())
    }

    /// Returns the requests among the item's calls.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (RequestId, RequestTimes)> {
        let (first, more) = match self {
            Item::Calls { first, more, .. } => (first.request, Some(more)),
            Item::OwnCall { request: Some(request), .. } => (Some((request.id, request.times)), None),
            _ => (None, None),
        };
        first.into_iter().chain(more.into_iter().flatten().filter_map(|call| call.request))
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Item::Events { events, .. } => events.len(),
            Item::Calls { first, more, .. } => first.cost + more.iter().map(|call| call.cost).sum::<usize>(),
            Item::Open { cost, .. } => *cost,
            Item::OwnEvents { events, .. } => events.len(),
            Item::OwnCall { body, .. } | Item::OwnOpen { body, .. } => body.len(),
            _ => 0,
        }
    }
}

#[derive(Debug, Default)]
struct MailboxState {
    items: VecDeque<Item>,
    /// The total size of the items that dispatch had taken but not yet handled, as of its last call to
    /// `swap`.
    taken: usize,
    closed: bool,
}

/// The queue to dispatch.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    waiting: Mutex<MailboxState>,
    dispatch: AtomicWaker,
    /// Whether the mailbox holds items other than peer events.
    others: AtomicBool,
    /// Whether the mailbox holds any item.
    any: AtomicBool,
    /// The total size of the unhandled events whose flow control credit has already been returned.
    held: AtomicUsize,
}

impl Mailbox {
    /// Appends an item. Drops it and returns `false` if dispatch has exited.
    pub(crate) fn push(&self, item: Item) -> bool {
        self.extend(true, |items| items.push_back(item))
    }

    /// Appends all items in order, and empties `items`.
    pub(crate) fn append(&self, items: &mut VecDeque<Item>) {
        let others = items.iter().any(|item| !matches!(item, Item::Events { .. }));
        self.extend(others, |waiting| waiting.append(items));
        items.clear();
    }

    /// Appends an event that this node has emitted to itself. Consecutive events share an item.
    pub(crate) fn push_own_event(&self, number: u64, encoded: &[u8]) {
        self.extend(true, |items| match items.back_mut() {
            Some(Item::OwnEvents { last, events, .. }) if *last + 1 == number && events.len() < MAX_OWN => {
                *last = number;
                events.extend_from_slice(encoded);
            }
            _ => items.push_back(Item::OwnEvents { first: number, last: number, events: encoded.to_vec() }),
        });
    }

    fn extend(&self, others: bool, add: impl FnOnce(&mut VecDeque<Item>)) -> bool {
        let mut waiting = lock(&self.waiting);
        if waiting.closed {
            return false;
        }
        // Dispatch sleeps only on an empty mailbox, so only the first item needs to wake it.
        let asleep = waiting.items.is_empty();
        add(&mut waiting.items);
        self.any.store(!waiting.items.is_empty(), Relaxed);
        if others {
            self.others.store(true, Relaxed);
        }
        drop(waiting);
        if asleep {
            self.dispatch.wake();
        }
        true
    }

    /// Returns whether the mailbox holds items other than peer events. If so, dispatch empties the mailbox
    /// without finishing its backlog first, because such items may overtake the queued events.
    #[inline]
    pub(crate) fn has_others(&self) -> bool {
        self.others.load(Relaxed)
    }

    pub(crate) fn has_items(&self) -> bool {
        self.any.load(Relaxed)
    }

    /// Waits for items and moves all of them into `taken`. Returns whether it had to wait. `left` is the size
    /// of dispatch's backlog, for the statistics.
    pub(crate) async fn swap(&self, taken: &mut VecDeque<Item>, left: usize) -> bool {
        debug_assert!(taken.is_empty(), "dispatch must drain the previous batch first");
        let mut waited = false;
        poll_fn(|cx| {
            self.dispatch.register(cx.waker());
            let mut waiting = lock(&self.waiting);
            waiting.taken = left + waiting.items.iter().map(Item::bytes).sum::<usize>();
            if waiting.items.is_empty() {
                waited = true;
                return Poll::Pending;
            }
            std::mem::swap(&mut waiting.items, taken);
            self.others.store(false, Relaxed);
            self.any.store(false, Relaxed);
            Poll::Ready(waited)
        })
        .await
    }

    /// Calls a closure for each queued item.
    pub(crate) fn each(&self, show: impl FnMut(&Item)) {
        lock(&self.waiting).items.iter().for_each(show);
    }

    /// Drops all queued and future items, because dispatch has exited.
    pub(crate) fn close(&self) {
        let items = {
            let mut waiting = lock(&self.waiting);
            waiting.closed = true;
            std::mem::take(&mut waiting.items)
        };
        drop(items);
    }

    /// Lets the caller return the flow control credit for events that dispatch is holding back, before they
    /// are handled. This keeps their emitter from being blocked as well. At most `bound` bytes can be
    /// credited in advance at a time.
    ///
    /// Returns the peer to credit and the number of bytes.
    pub(crate) fn prepay(&self, item: &mut Item, bound: usize) -> Option<(NodeId, usize)> {
        let Item::Events { events, via, .. } = item else { return None };
        let peer = (*via)?;
        let len = events.len();
        let add = |held: usize| held.checked_add(len).filter(|sum| *sum <= bound);
        self.held.try_update(Relaxed, Relaxed, add).ok()?;
        *via = None;
        Some((peer, len))
    }

    /// Records that `len` bytes of events whose credit was returned in advance have now been handled.
    pub(crate) fn prepaid_handled(&self, len: usize) {
        self.held.fetch_sub(len, Relaxed);
    }

    /// Returns the total size of the unhandled events whose credit was returned in advance.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    /// Returns the bytes of the events and calls that are queued here or in dispatch.
    pub(crate) fn bytes(&self) -> usize {
        let waiting = lock(&self.waiting);
        waiting.taken + waiting.items.iter().map(Item::bytes).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::{Item, Mailbox, lock};
    use futures_util::FutureExt;
    use std::collections::VecDeque;

    #[test]
    fn swap_takes_all_items_in_order() {
        let mailbox = Mailbox::default();
        let mut taken = VecDeque::new();
        assert!(mailbox.swap(&mut taken, 0).now_or_never().is_none());
        mailbox.push_own_event(7, &[1]);
        mailbox.push_own_event(8, &[2]);
        mailbox.push_own_event(10, &[3]);
        mailbox.push(Item::Job(Box::new(())));
        mailbox.append(&mut VecDeque::from([Item::CheckStateRequests, Item::Stop]));
        assert_eq!(mailbox.bytes(), 3);
        mailbox.swap(&mut taken, 0).now_or_never().unwrap();
        mailbox.push_own_event(11, &[4]);
        assert_eq!(mailbox.bytes(), 4, "items taken by dispatch should still count");
        assert!(matches!(&taken[0], Item::OwnEvents { first: 7, last: 8, events } if *events == [1, 2]));
        assert!(matches!(&taken[1], Item::OwnEvents { first: 10, last: 10, events } if *events == [3]));
        assert!(matches!(
            (&taken[2], &taken[3], &taken[4]),
            (Item::Job(_), Item::CheckStateRequests, Item::Stop)
        ));
        taken.clear();
        mailbox.swap(&mut taken, 0).now_or_never().unwrap();
        taken.clear();
        assert!(mailbox.swap(&mut taken, 0).now_or_never().is_none());
        assert_eq!(mailbox.bytes(), 0);
    }

    #[test]
    fn a_closed_mailbox_drops_items() {
        let mailbox = Mailbox::default();
        mailbox.push(Item::Job(Box::new(())));
        mailbox.close();
        assert!(!mailbox.push(Item::Job(Box::new(()))));
        assert_eq!(lock(&mailbox.waiting).items.len(), 0);
    }
}
