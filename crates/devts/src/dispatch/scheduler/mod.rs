//! Decides which item gets the next turn, when dispatch yields, and when it returns credit.
//!
//! [`TurnScheduler`] keeps these invariants:
//!
//! - An item that has left the mailbox and has not been handled is in the [`backlog`] or is held back, except
//!   between `fetch` and `admit`. Held items return to the front of the backlog, so no later item overtakes
//!   them once they are released.
//! - The cached clock is read again after each yield, each wait for the mailbox and each poll of user code,
//!   so a slow turn brings the next yield forward.
//! - Credit is batched only while the backlog has items and turns are quick.

mod backlog;

use crate::api::turn::BoxTurn;
use crate::node_core::Core;
use crate::node_core::turn::{Guarded, TurnMarker, timed, yield_now};
use crate::queues::command::Consumed;
use crate::queues::interests::Interests;
use crate::queues::mailbox::{Item, Mailbox};
use backlog::ItemBacklog;
use devts_proto::{NodeId, RequestId};
use std::collections::VecDeque;
use std::time::Duration;

/// Dispatch yields after this long. It may share a thread with the driver, which has to send heartbeats.
const YIELD_AFTER: Duration = Duration::from_millis(1);
/// Dispatch also yields after handling this many items and calls. The driver can then send the responses in
/// one write, and the callers process them while the next handlers run.
pub(super) const YIELD_EVERY: usize = 16;
/// Flow control credit is returned to senders in batches of this many bytes. Any value up to a quarter of the
/// smallest receive window would work.
const CREDIT_BATCH: usize = 64 * 1024;
/// After a handler has run for this long, flow control credit is returned immediately instead of being
/// batched, so that the engine sees that the node is making progress.
const SLOW_TURN: Duration = Duration::from_millis(100);

/// The items that wait for a turn, and what dispatch has done since it last yielded.
pub(super) struct TurnScheduler {
    backlog: ItemBacklog,
    /// The items that were just taken from the mailbox.
    arrived: VecDeque<Item>,
    /// Items that are held back until the node has joined, or has finished waiting for a snapshot.
    held: VecDeque<Item>,
    /// The runtime's clock, cached after the last turn or mailbox poll.
    now: Duration,
    /// The time at which dispatch last yielded.
    last_yield: Duration,
    /// The number of items and calls handled since the last yield. A node that keeps messaging itself never
    /// finds its mailbox empty, so it has to yield explicitly.
    handled: usize,
    /// The number of bytes that have been handled, but not yet returned to their senders as credit.
    consumed: Consumed,
}

impl TurnScheduler {
    pub(super) fn new(core: &Core) -> TurnScheduler {
        TurnScheduler {
            backlog: ItemBacklog::default(),
            arrived: VecDeque::new(),
            held: VecDeque::new(),
            now: core.runtime.now(),
            last_yield: core.runtime.now(),
            handled: 0,
            consumed: Consumed::default(),
        }
    }

    // ---- The backlog ----

    /// Returns whether the next turn may belong to an item that is still in the mailbox.
    pub(super) fn must_check(&self, mailbox: &Mailbox) -> bool {
        self.backlog.is_empty()
            || mailbox.has_others()
            || (self.backlog.wants_events() && mailbox.has_items())
    }

    /// Waits for items and takes them from the mailbox. Returns whether it had to wait. The caller must
    /// [admit](TurnScheduler::admit) them before it does anything else with the scheduler.
    pub(super) fn fetch<'a>(&'a mut self, mailbox: &'a Mailbox) -> impl Future<Output = bool> + 'a {
        mailbox.swap(&mut self.arrived, self.backlog.bytes())
    }

    /// Adds the fetched items to the backlog. `has_yielded` says whether the wait for them counts as a yield.
    #[inline]
    pub(super) fn admit(&mut self, core: &Core, has_yielded: bool) {
        self.read_clock(core);
        if has_yielded {
            (self.handled, self.last_yield) = (0, self.now);
        }
        self.backlog.append(&mut self.arrived, self.now);
    }

    /// Takes the item that gets the next turn.
    #[inline]
    pub(super) fn next_item(&mut self, interests: &Interests) -> Option<Item> {
        let item = self.backlog.pop(self.now, interests)?;
        self.handled += 1;
        Some(item)
    }

    /// See [`ItemBacklog::pop_closure`].
    pub(super) fn next_closure(&mut self) -> Option<Item> {
        let item = self.backlog.pop_closure()?;
        self.handled += 1;
        Some(item)
    }

    /// Requeues the unhandled part of the current item, or a new item that results from handling it.
    pub(super) fn requeue(&mut self, item: Item) {
        self.backlog.push_front(item);
    }

    /// See [`ItemBacklog::urgent_request`].
    pub(super) fn urgent_request(&self) -> Option<RequestId> {
        self.backlog.urgent_request()
    }

    /// Visits all items that wait for a turn, including those in the mailbox. The events of each origin are
    /// in order.
    pub(super) fn each_waiting(&self, mailbox: &Mailbox, mut visit: impl FnMut(&Item)) {
        self.held.iter().chain(self.backlog.iter()).for_each(&mut visit);
        mailbox.each(visit);
    }

    // ---- Held items ----

    /// Holds the current item back until it is released.
    pub(super) fn hold(&mut self, item: Item) {
        self.held.push_back(item);
    }

    /// Holds an item back behind the held items of `node`, and moves both ahead of all other held items.
    pub(super) fn hold_behind(&mut self, node: NodeId, item: Item) {
        let is_of_node = |item: &Item| item.life().is_some_and(|life| life.node == node);
        let (mut reordered, others): (VecDeque<Item>, VecDeque<Item>) =
            std::mem::take(&mut self.held).into_iter().partition(is_of_node);
        reordered.push_back(item);
        reordered.extend(others);
        self.held = reordered;
    }

    pub(super) fn drop_held_peer_events(&mut self) {
        self.held.retain(|item| !matches!(item, Item::Peer(_)));
    }

    pub(super) fn holds_items(&self) -> bool {
        !self.held.is_empty()
    }

    /// Moves the held closures and self-addressed messages to the front of the backlog.
    pub(super) fn release_own_items(&mut self) {
        let held = std::mem::take(&mut self.held).into_iter();
        let (mut own, others) = held.partition(Item::is_own);
        self.held = others;
        self.backlog.put_back(&mut own);
    }

    /// Moves all held items to the front of the backlog.
    pub(super) fn release_all(&mut self) {
        self.backlog.put_back(&mut self.held);
    }

    // ---- Time ----

    /// Returns the cached clock.
    pub(super) fn now(&self) -> Duration {
        self.now
    }

    /// Updates the cached clock after a wait.
    pub(super) fn read_clock(&mut self, core: &Core) {
        self.now = core.runtime.now();
    }

    /// Runs a synchronous hook, and warns if it blocks the thread.
    pub(super) fn timed<T>(&mut self, core: &Core, name: &str, hook: impl FnOnce() -> T) -> T {
        timed(core, &mut self.now, name, hook)
    }

    /// Wraps the future of a turn, so that each poll is timed and its panic is caught.
    pub(super) fn guarded<'a, T>(
        &'a mut self,
        core: &'a Core,
        label: (&'a str, TurnMarker),
        future: BoxTurn<'a, T>,
    ) -> Guarded<'a, T> {
        Guarded::new(core, &mut self.now, label, future)
    }

    /// Counts the calls that the current item has handled after its first one.
    pub(super) fn count_calls(&mut self, calls: usize) {
        self.handled += calls;
    }

    /// Returns the time at which dispatch must yield, even in the middle of a batch.
    pub(super) fn slice_end(&self) -> Duration {
        self.last_yield + YIELD_AFTER
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        self.now >= self.slice_end()
    }

    pub(super) fn has_handled_enough(&self) -> bool {
        self.handled >= YIELD_EVERY
    }

    /// Yields to other tasks.
    pub(super) async fn yield_now(&mut self, core: &Core) {
        yield_now(core, self.is_out_of_time()).await;
        self.read_clock(core);
        (self.handled, self.last_yield) = (0, self.now);
    }

    // ---- Credit ----

    /// Records that these bytes of events and of calls, which have arrived from `via`, have been handled.
    pub(super) fn consumed(&mut self, core: &Core, via: NodeId, events: usize, calls: usize) {
        self.consumed.add(via, events, calls);
        if self.consumed.sum >= CREDIT_BATCH || self.now >= self.last_yield + SLOW_TURN {
            self.return_credit(core);
        }
    }

    /// Returns an incomplete batch of credit if no item is left to add to it.
    pub(super) fn return_credit_if_idle(&mut self, core: &Core) {
        if self.backlog.is_empty() && self.consumed.sum > 0 {
            self.return_credit(core);
        }
    }

    fn return_credit(&mut self, core: &Core) {
        let wakes = core.outbox().return_credit(&mut self.consumed);
        if wakes {
            core.driver.wake();
        }
    }
}
