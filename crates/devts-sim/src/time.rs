//! Implements the simulator's event queue and timers.

use crate::net::NetEvent;
use crate::task::TaskId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::task::Waker;

/// Nanoseconds of virtual time since the start of the world.
pub(crate) type Nanos = u64;

/// The maximum virtual time, more than 500 years after the start. Used for deadlines that never fire.
pub(crate) const NEVER: Nanos = u64::MAX;

/// An entry in the event queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// A timer fires, unless it has been cancelled.
    Timer { slot: u32, generation: u32 },
    /// A network event.
    Net(NetEvent),
    /// A starved task's delay has elapsed.
    Run(TaskId),
    /// A machine's pause expires, unless it has been extended.
    Resume(usize),
    /// A flapping link goes up or down.
    Flap(usize),
}

/// A timer slot, holding the waker of the sleeping task.
#[derive(Debug, Default)]
struct Timer {
    generation: u32,
    waker: Option<Waker>,
}

/// A priority queue of scheduled entries, ordered by virtual time.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    /// A min-heap. The key packs the time, a random tiebreaker and an insertion counter into one integer, so
    /// that comparisons are cheap.
    heap: BinaryHeap<Reverse<(u128, Event)>>,
    count: u32,
    /// The length of the heap at which the cancelled timers are removed. It is twice what the last removal
    /// left, so the amortized cost of a timer is constant.
    prune_at: usize,
    timers: Vec<Timer>,
    free: Vec<u32>,
}

impl EventQueue {
    /// Schedules an entry. `tie` orders entries with the same time.
    pub(crate) fn put(&mut self, at: Nanos, tie: u32, due: Event) {
        self.count = self.count.wrapping_add(1);
        let key = (u128::from(at) << 64) | (u128::from(tie) << 32) | u128::from(self.count);
        self.heap.push(Reverse((key, due)));
    }

    /// Returns the time of the earliest entry.
    pub(crate) fn next_at(&self) -> Option<Nanos> {
        self.heap.peek().map(|Reverse((key, _))| (key >> 64) as Nanos)
    }

    /// Removes and returns the earliest entry if it is due at or before `by`.
    pub(crate) fn pop(&mut self, by: Nanos) -> Option<Event> {
        self.next_at().filter(|at| *at <= by)?;
        self.heap.pop().map(|Reverse((_, due))| due)
    }

    /// Starts a timer and returns its slot and generation.
    pub(crate) fn arm(&mut self, at: Nanos, tie: u32, waker: Waker) -> (u32, u32) {
        if self.heap.len() >= self.prune_at {
            self.prune();
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.timers.push(Timer::default());
            u32::try_from(self.timers.len() - 1).expect("the timer count fits in a u32")
        });
        let timer = &mut self.timers[slot as usize];
        timer.waker = Some(waker);
        let generation = timer.generation;
        if at < NEVER {
            self.put(at, tie, Event::Timer { slot, generation });
        }
        (slot, generation)
    }

    /// Removes the cancelled timers. Each call with a long timeout would otherwise hold memory until then.
    fn prune(&mut self) {
        self.heap.retain(|Reverse((_, due))| match *due {
            Event::Timer { slot, generation } => self.timers[slot as usize].generation == generation,
            _ => true,
        });
        self.prune_at = 2 * self.heap.len();
    }

    /// Replaces a timer's waker and returns the old waker, which the caller must drop after releasing the
    /// lock.
    pub(crate) fn rearm(&mut self, slot: u32, waker: &Waker) -> Option<Waker> {
        let known = &mut self.timers[slot as usize].waker;
        if known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            return None;
        }
        known.replace(waker.clone())
    }

    /// Cancels a timer and returns its waker, or `None` if the timer has already fired or been cancelled.
    pub(crate) fn disarm(&mut self, slot: u32, generation: u32) -> Option<Waker> {
        let timer = &mut self.timers[slot as usize];
        if timer.generation != generation {
            return None;
        }
        timer.generation = timer.generation.wrapping_add(1);
        self.free.push(slot);
        timer.waker.take()
    }

    /// Returns whether the timer is still pending.
    pub(crate) fn is_armed(&self, slot: u32, generation: u32) -> bool {
        self.timers[slot as usize].generation == generation
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, EventQueue};
    use std::task::Waker;

    #[test]
    fn entries_pop_in_order_of_time_then_tiebreaker() {
        let mut events = EventQueue::default();
        for (at, tie, machine) in [(7, 0, 0), (3, 9, 1), (3, 1, 2), (3, 1, 3)] {
            events.put(at, tie, Event::Resume(machine));
        }
        assert_eq!(events.next_at(), Some(3));
        let mut order = Vec::new();
        while let Some(Event::Resume(machine)) = events.pop(5) {
            order.push(machine);
        }
        assert_eq!(order, [2, 3, 1]);
        assert_eq!(events.next_at(), Some(7));
    }

    #[test]
    fn cancelled_timers_do_not_pile_up_until_they_are_due() {
        let mut events = EventQueue::default();
        let (slot, generation) = events.arm(3, 0, Waker::noop().clone());
        events.put(4, 0, Event::Resume(0));
        for _ in 0..1000 {
            let (slot, generation) = events.arm(5, 0, Waker::noop().clone());
            events.disarm(slot, generation);
        }
        assert!(events.heap.len() < 10, "{}", events.heap.len());
        assert_eq!(events.pop(4), Some(Event::Timer { slot, generation }));
        assert_eq!(events.pop(4), Some(Event::Resume(0)));
    }

    #[test]
    fn disarming_a_timer_is_idempotent_and_frees_its_slot() {
        let mut events = EventQueue::default();
        let (slot, generation) = events.arm(5, 0, Waker::noop().clone());
        assert!(events.is_armed(slot, generation));
        assert!(events.disarm(slot, generation).is_some());
        assert!(events.disarm(slot, generation).is_none());
        let again = events.arm(6, 0, Waker::noop().clone());
        assert_eq!(again.0, slot);
        assert!(!events.is_armed(slot, generation));
    }
}
