//! Tests the ring against a model in which every subscriber has a queue of its own.

use super::batches::BATCHES_PER_BOUND;
use super::{FeedRing, RingReader};
use crate::sync::feed::FeedItem::{self, Item, Lagged};
use crate::sync::feed::FeedQueue;
use crate::sync::lock;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};

type Polled<T> = Poll<Result<Option<FeedItem<T>>, u64>>;

fn ready<T>(entry: FeedItem<T>) -> Polled<T> {
    Poll::Ready(Ok(Some(entry)))
}

fn poll_with<T: Clone>(reader: &mut RingReader<T>, last: u64, waker: &Waker) -> Polled<T> {
    reader.poll_next(last, &Context::from_waker(waker), |item| Item(item.clone()))
}

fn poll<T: Clone>(reader: &mut RingReader<T>) -> Polled<T> {
    poll_with(reader, u64::MAX, Waker::noop())
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// A subscriber of the ring, and the private queue that predicts what it reads.
struct Subscriber {
    reader: RingReader<u64>,
    queue: FeedQueue<u64>,
    /// The rest of the reader's current batch, which has left the queue too.
    taken: VecDeque<u64>,
    wakes: Arc<Wakes>,
    is_waiting: bool,
}

impl Subscriber {
    fn poll_queue(&self) -> Polled<u64> {
        self.queue.poll_next(u64::MAX, &Context::from_waker(Waker::noop()))
    }

    fn read(&mut self, bound: usize) {
        let actual = poll_with(&mut self.reader, u64::MAX, &self.wakes.clone().into());
        self.is_waiting = actual.is_pending();
        if let Some(item) = self.taken.pop_front() {
            return assert_eq!(actual, ready(Item(item)));
        }
        assert_eq!(actual, self.poll_queue());
        // The model does not predict where a batch ends, but checks its items and its size.
        let bytes = self.queue.bytes();
        for _ in 0..self.reader.taken.as_ref().map_or(0, |taken| taken.remaining()) {
            let Poll::Ready(Ok(Some(Item(item)))) = self.poll_queue() else { panic!("a batch has a gap") };
            self.taken.push_back(item);
        }
        assert!(bytes - self.queue.bytes() <= bound / BATCHES_PER_BOUND);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Push { count: usize, bytes: usize },
    Skip(u64),
    Read { subscriber: usize, count: usize },
    Subscribe,
    Unsubscribe(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..12usize, 0..5usize).prop_map(|(count, bytes)| Step::Push { count, bytes }),
        2 => (1..4usize, 0..2200usize).prop_map(|(count, bytes)| Step::Push { count, bytes }),
        1 => (1..4u64).prop_map(Step::Skip),
        8 => (0..60usize, 1..20usize).prop_map(|(subscriber, count)| Step::Read { subscriber, count }),
        2 => Just(Step::Subscribe),
        1 => (0..60usize).prop_map(Step::Unsubscribe),
    ]
}

struct Model {
    ring: Arc<FeedRing<u64>>,
    subscribers: Vec<Subscriber>,
    bound: usize,
    pushed: u64,
}

impl Model {
    fn apply(&mut self, step: Step) {
        let len = self.subscribers.len();
        match step {
            Step::Push { count, bytes } => (0..count).for_each(|_| self.push(bytes)),
            Step::Skip(count) => {
                self.ring.skip(count);
                self.subscribers.iter().for_each(|subscriber| subscriber.queue.skip(count));
                self.check_wakes();
            }
            Step::Subscribe => self.subscribers.push(Subscriber {
                reader: self.ring.subscribe(),
                queue: FeedQueue::new(self.bound),
                taken: VecDeque::new(),
                wakes: Arc::default(),
                is_waiting: false,
            }),
            Step::Read { .. } | Step::Unsubscribe(_) if len == 0 => {}
            Step::Read { subscriber, count } => {
                (0..count).for_each(|_| self.subscribers[subscriber % len].read(self.bound));
            }
            Step::Unsubscribe(subscriber) => drop(self.subscribers.remove(subscriber % len)),
        }
        self.check_statistics();
    }

    fn push(&mut self, bytes: usize) {
        self.pushed += 1;
        let dropped = self.subscribers.iter().map(|subscriber| subscriber.queue.push(self.pushed, bytes));
        assert_eq!(self.ring.push(self.pushed, bytes), dropped.sum::<u64>());
        self.check_wakes();
    }

    /// Checks that exactly the waiting subscribers were woken, once each.
    fn check_wakes(&mut self) {
        for subscriber in &mut self.subscribers {
            let was_waiting = std::mem::take(&mut subscriber.is_waiting);
            assert_eq!(subscriber.wakes.0.swap(0, Relaxed), usize::from(was_waiting));
        }
    }

    fn check_statistics(&self) {
        let mut unread: Vec<_> = self.subscribers.iter().map(|subscriber| subscriber.queue.bytes()).collect();
        unread.sort_by(|a, b| b.cmp(a));
        assert_eq!(self.ring.unread_bytes(), unread);
        assert_eq!(self.ring.subscribers(), self.subscribers.len());
        let waiting = self.subscribers.iter().filter(|subscriber| subscriber.is_waiting);
        assert_eq!(lock(&self.ring.0).waiting.len(), waiting.count());
    }

    fn close_and_drain(mut self) {
        self.ring.close();
        self.check_wakes();
        for subscriber in &mut self.subscribers {
            subscriber.queue.close();
            // At most one `Lagged` precedes each item, and one follows the last.
            (0..=2 * self.pushed).for_each(|_| subscriber.read(self.bound));
            assert_eq!(poll(&mut subscriber.reader), Poll::Ready(Ok(None)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn ring_behaves_like_one_queue_per_subscriber(
        bound in prop_oneof![0..40usize, 1000..4000usize],
        steps in prop::collection::vec(step(), 0..100),
    ) {
        let ring = Arc::new(FeedRing::new(bound));
        let mut model = Model { ring, subscribers: Vec::new(), bound, pushed: 0 };
        steps.into_iter().for_each(|step| model.apply(step));
        model.close_and_drain();
    }
}

#[test]
fn stalled_subscriber_keeps_a_bounded_number_of_items_alive() {
    let bound = 4 * BATCHES_PER_BOUND;
    let ring = Arc::new(FeedRing::new(bound));
    let item = Arc::new(());
    let stored = || Arc::strong_count(&item) - 1;
    let mut stalled = ring.subscribe();
    let mut reading = ring.subscribe();
    for round in 0..bound {
        (0..10).for_each(|_| _ = ring.push(item.clone(), 1));
        if round == 0 {
            assert!(poll(&mut stalled).is_ready());
        }
        assert_eq!(std::iter::from_fn(|| poll(&mut reading).is_ready().then_some(())).count(), 10);
        // Beyond the bound are the stalled subscriber's batch, and the dropped items of the oldest batch.
        assert!(stored() <= bound + 2 * 4);
    }
    drop(stalled);
    assert_eq!(stored(), 0, "items are freed once every subscriber has read them");
    drop(reading);
    ring.push(item.clone(), 1);
    assert_eq!(stored(), 0, "nothing is stored without subscribers");
}

#[test]
fn held_back_items_do_not_wait_for_later_ones() {
    let ring = Arc::new(FeedRing::new(1 << 20));
    let mut reader = ring.subscribe();
    let mut poll_up_to = |last| poll_with(&mut reader, last, Waker::noop());
    ring.push('a', 1);
    assert_eq!(poll_up_to(0), Poll::Ready(Err(1)));
    ring.push('b', 1);
    ring.push('c', 1);
    ring.skip(5);
    assert_eq!(poll_up_to(1), ready(Item('a')));
    assert_eq!(poll_up_to(2), Poll::Ready(Err(4)), "the batch of 'b' also contains 'c'");
    assert_eq!([poll_up_to(3), poll_up_to(3)], [ready(Item('b')), ready(Item('c'))]);
    assert_eq!([poll_up_to(3), poll_up_to(4)], [Poll::Ready(Err(4)), ready(Lagged(5))]);
}

#[test]
fn held_back_skip_does_not_wait_for_later_skips() {
    let ring = Arc::new(FeedRing::<char>::new(1 << 20));
    let mut reader = ring.subscribe();
    ring.skip(1);
    assert_eq!(poll_with(&mut reader, 0, Waker::noop()), Poll::Ready(Err(1)));
    ring.skip(1);
    assert_eq!(poll_with(&mut reader, 1, Waker::noop()), ready(Lagged(2)));
}

#[test]
fn item_is_freed_as_soon_as_it_has_been_read() {
    let ring = Arc::new(FeedRing::new(10));
    let item = Arc::new(());
    let mut reader = ring.subscribe();
    ring.push(item.clone(), 1);
    assert!(poll(&mut reader).is_ready());
    assert_eq!(Arc::strong_count(&item), 1);
}

#[test]
fn items_are_dropped_outside_of_the_lock() {
    struct Probe(Arc<FeedRing<Probe>>);
    impl Drop for Probe {
        fn drop(&mut self) {
            assert!(self.0.0.try_lock().is_ok());
        }
    }
    let ring = Arc::new(FeedRing::new(1));
    ring.push(Probe(ring.clone()), 1); // without a subscriber
    let reader = ring.subscribe();
    ring.push(Probe(ring.clone()), 1);
    ring.push(Probe(ring.clone()), 1); // evicts the previous item
    drop(reader);
    assert_eq!(Arc::strong_count(&ring), 1);
}

#[test]
fn huge_skips_do_not_disturb_later_items() {
    let ring = Arc::new(FeedRing::new(1 << 20));
    let mut reader = ring.subscribe();
    for _ in 0..3 {
        ring.skip(u64::MAX);
        ring.extend([('a', 1), ('b', 1)]);
        let entries = [(); 3].map(|()| poll(&mut reader));
        assert_eq!(entries, [Lagged(u64::MAX), Item('a'), Item('b')].map(ready));
    }
}

#[test]
fn dropping_a_waker_may_unsubscribe() {
    struct Task {
        _reader: RingReader<u8>,
    }
    #[allow(clippy::manual_noop_waker, reason = "dropping this waker has an effect")]
    impl Wake for Task {
        fn wake(self: Arc<Self>) {}
    }
    let ring = Arc::new(FeedRing::new(10));
    let task = || Waker::from(Arc::new(Task { _reader: ring.subscribe() }));
    let mut reader = ring.subscribe();
    assert!(poll_with(&mut reader, u64::MAX, &task()).is_pending());
    assert!(poll_with(&mut reader, u64::MAX, &task()).is_pending());
    ring.push(1, 1);
    assert_eq!(poll(&mut reader), ready(Item(1)));
    assert!(poll_with(&mut reader, u64::MAX, &task()).is_pending());
    drop(reader);
    assert_eq!(ring.subscribers(), 0);
}
