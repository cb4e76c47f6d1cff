//! The queue from the driver and callers to dispatch. Dispatch takes all items at once.
//!
//! Its length is bounded by credit for peers, and by the outbox for this node and its callers.

use crate::members::member::PeerEvent;
use crate::message::rejected::Rejected;
use crate::queues::command::Replied;
use crate::queues::endpoint::Endpoint;
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use bytes::Bytes;
use devts_proto::claim::{TypeEntry, Vector};
use devts_proto::engine::StateRefusal;
use devts_proto::{Instant, Life, NodeId, RequestId};
use futures_util::task::AtomicWaker;
use std::any::Any;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

/// The longest item with events of this node to itself. Other turns wait for a whole item.
const MAX_OWN: usize = 4 << 10;

/// A send or request of a peer.
#[derive(Debug)]
pub(crate) struct PeerCall {
    /// The number and deadline of a request.
    pub(crate) request: Option<(RequestId, Instant)>,
    pub(crate) body: Bytes,
    /// The bytes whose credit the peer gets when its turn is over.
    pub(crate) cost: usize,
}

/// An item for dispatch.
#[derive(Debug)]
pub(crate) enum Item {
    /// This node has joined as `life`. Events up to `baseline` will not be delivered. If `state_existed`, another node of its kind had a state. If it
    /// `was_away`, members may have forgotten later events than it has.
    Joined { life: Life, donors: Vec<NodeId>, baseline: Vector, state_existed: bool, was_away: bool },
    /// Event types of an origin, from index `first`.
    Types { origin: Life, first: u16, entries: Vec<TypeEntry> },
    /// Event types of this node, after the earlier ones.
    OwnTypes(Vec<TypeEntry>),
    /// The shape of a peer's state.
    Shape { of: Life, shape: String },
    /// The rank of the gaps in a peer's state: see `dispatch::transfer::gaps`.
    Rank { of: NodeId, rank: u64 },
    /// The next events of a peer. `via` gets the credit for them. `None`: it has got that already, see [`Mailbox::prepay`].
    Events { origin: Life, first: u64, count: u32, events: Bytes, via: Option<NodeId> },
    /// The events `first..=last` that this node emitted to itself too, in the same encoding.
    OwnEvents { first: u64, last: u64, events: Vec<u8> },
    /// Events that no reachable member has any more.
    Gap { origin: Life, first: u64, last: u64 },
    /// No member knows this life any more.
    Forgotten { origin: Life },
    /// Consecutive sends and requests of a peer, all with events of one type. There is always a first one.
    Calls { from: Life, ty: u16, first: PeerCall, more: VecDeque<PeerCall> },
    /// A call of a peer that opens a channel.
    Open { from: Life, ty: u16, body: Bytes, endpoint: Arc<Endpoint>, cost: usize },
    /// A send or request of this node to itself.
    OwnCall { ty: u16, body: Bytes, reply: Option<Sender<Replied>> },
    /// An event for the `peer` hook.
    Peer(PeerEvent),
    /// An event for the `rejected` hook.
    Rejected(Rejected),
    /// A closure that is to run as a turn: `Job<N>` of `api::handle`, without the type of the node.
    Job(Box<dyn Any + Send>),
    /// A peer requests a snapshot. The driver refuses the request at `deadline`.
    StateAsked { from: Life, ask: u64, vector: Vector, merge: bool, deadline: Instant },
    /// More of a donor's snapshot has arrived.
    StateArriving { from: NodeId, ask: u64, received: usize, len: usize },
    /// A donor may have been silent for `donor_timeout`.
    StateLate { ask: u64 },
    /// A donor's snapshot. Members no longer list the `forgotten` lives of its vector.
    StateGiven { from: NodeId, ask: u64, vector: Vector, forgotten: Vec<Life>, state: Bytes },
    /// A donor's refusal.
    StateRefused { from: NodeId, ask: u64, why: StateRefusal },
    /// The pause after all donors have refused is over.
    RetryDonors,
    /// A snapshot request may have expired. Dispatch checks them after each item.
    CheckStateRequests,
    /// This node has what the disks of the others hold, or has waited long enough for it.
    Exchanged,
    /// The state should be stored.
    Store,
    /// The node stops once it has answered the requests that it has accepted.
    Stopping,
    /// The last item.
    Stop,
}

impl Item {
    /// The other process that it comes from or is about.
    pub(crate) fn life(&self) -> Option<Life> {
        match self {
            Item::Types { origin: life, .. }
            | Item::Shape { of: life, .. }
            | Item::Events { origin: life, .. }
            | Item::Gap { origin: life, .. }
            | Item::Forgotten { origin: life }
            | Item::Calls { from: life, .. }
            | Item::Open { from: life, .. } => Some(*life),
            Item::Peer(event) => Some(event.life()),
            _ => None,
        }
    }

    /// Whether it has a place among the events of its origin.
    pub(crate) fn is_of_events(&self) -> bool {
        matches!(self, Item::Events { .. } | Item::Gap { .. } | Item::Forgotten { .. })
    }

    /// Whether it is the news of a member's end, which all that the member has emitted precedes.
    pub(crate) fn is_end(&self) -> bool {
        matches!(self, Item::Peer(PeerEvent::Left(_) | PeerEvent::Failed(_)))
    }

    /// Whether it is a closure or something that this node sent to itself. These have one order.
    pub(crate) fn is_own(&self) -> bool {
        matches!(self, Item::OwnEvents { .. } | Item::OwnCall { .. } | Item::OwnTypes(_) | Item::Job(_))
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Item::Events { events, .. } => events.len(),
            Item::Calls { first, more, .. } => first.cost + more.iter().map(|call| call.cost).sum::<usize>(),
            Item::Open { cost, .. } => *cost,
            Item::OwnEvents { events, .. } => events.len(),
            Item::OwnCall { body, .. } => body.len(),
            _ => 0,
        }
    }
}

#[derive(Debug, Default)]
struct Waiting {
    items: VecDeque<Item>,
    /// The bytes of the items that dispatch had when it last took some.
    taken: usize,
    closed: bool,
}

/// The queue to dispatch.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    waiting: Mutex<Waiting>,
    dispatch: AtomicWaker,
    /// Whether there are items other than events of peers.
    others: AtomicBool,
    /// The bytes of events whose credit was returned before their turn.
    held: AtomicUsize,
}

impl Mailbox {
    /// Appends an item. Returns `false`, and drops it, if dispatch has ended.
    pub(crate) fn push(&self, item: Item) -> bool {
        self.extend(true, |items| items.push_back(item))
    }

    /// Appends all items in order, and empties `items`.
    pub(crate) fn append(&self, items: &mut VecDeque<Item>) {
        let others = items.iter().any(|item| !matches!(item, Item::Events { .. }));
        self.extend(others, |waiting| waiting.append(items));
        items.clear();
    }

    /// Appends an event that this node emitted to itself too. Consecutive ones share an item.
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
        let asleep = waiting.items.is_empty();
        add(&mut waiting.items);
        if others {
            self.others.store(true, Relaxed);
        }
        drop(waiting);
        if asleep {
            self.dispatch.wake();
        }
        true
    }

    /// Whether there are items other than events of peers. They may overtake those that dispatch has.
    #[inline]
    pub(crate) fn has_others(&self) -> bool {
        self.others.load(Relaxed)
    }

    /// Waits for items and takes all. Returns whether it had to wait. Dispatch still has `left` bytes.
    pub(crate) async fn swap(&self, taken: &mut VecDeque<Item>, left: usize) -> bool {
        debug_assert!(taken.is_empty(), "dispatch has sorted what it took before");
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
            Poll::Ready(waited)
        })
        .await
    }

    /// Shows all items that wait here.
    pub(crate) fn each(&self, show: impl FnMut(&Item)) {
        lock(&self.waiting).items.iter().for_each(show);
    }

    /// Drops all items, also later ones, because dispatch has ended.
    pub(crate) fn close(&self) {
        let items = {
            let mut waiting = lock(&self.waiting);
            waiting.closed = true;
            std::mem::take(&mut waiting.items)
        };
        drop(items);
    }

    /// Takes the credit of events that wait for something else than a turn, unless `bound` bytes have done so. It goes back at once, so that their
    /// emitter does not wait too. Returns the peer that gets it, and the number of bytes.
    pub(crate) fn prepay(&self, item: &mut Item, bound: usize) -> Option<(NodeId, usize)> {
        let Item::Events { events, via, .. } = item else { return None };
        let (peer, len) = ((*via)?, events.len());
        let add = |held: usize| held.checked_add(len).filter(|sum| *sum <= bound);
        self.held.fetch_update(Relaxed, Relaxed, add).ok()?;
        *via = None;
        Some((peer, len))
    }

    /// Events whose credit was returned before have had their turn.
    pub(crate) fn prepaid_handled(&self, len: usize) {
        self.held.fetch_sub(len, Relaxed);
    }

    /// The bytes of events whose credit was returned before their turn.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    /// The bytes of events and calls that wait here and in dispatch.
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
    fn is_swapped_whole_and_in_order() {
        let (mailbox, mut taken) = (Mailbox::default(), VecDeque::new());
        assert!(mailbox.swap(&mut taken, 0).now_or_never().is_none());
        mailbox.push_own_event(7, &[1]);
        mailbox.push_own_event(8, &[2]);
        mailbox.push_own_event(10, &[3]);
        mailbox.push(Item::Job(Box::new(())));
        mailbox.append(&mut VecDeque::from([Item::CheckStateRequests, Item::Stop]));
        assert_eq!(mailbox.bytes(), 3);
        mailbox.swap(&mut taken, 0).now_or_never().unwrap();
        mailbox.push_own_event(11, &[4]);
        assert_eq!(mailbox.bytes(), 4, "dispatch has the others, and is not done");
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
