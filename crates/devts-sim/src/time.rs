//! The queue of everything that is due at some virtual time, and its timers.

use crate::net::NetDue;
use crate::task::TaskId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::task::Waker;

/// Nanoseconds of virtual time since the start of the world.
pub(crate) type Nanos = u64;

/// The end of virtual time, after 500 years.
pub(crate) const NEVER: Nanos = u64::MAX;

/// Something that is due at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Due {
    /// A sleep ends, unless it was dropped.
    Timer { slot: u32, round: u32 },
    /// A network event.
    Net(NetDue),
    /// A delayed task can run.
    Run(TaskId),
    /// The pause of a machine may be over.
    Resume(usize),
    /// A flapping link changes.
    Flap(usize),
}

/// A sleep, and the waker of its task.
#[derive(Debug, Default)]
struct Timer {
    round: u32,
    waker: Option<Waker>,
}

/// The queue.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    /// The earliest first. The key has the time, a random tie and the entry's number, from its highest bits down: one number is quick to compare.
    heap: BinaryHeap<Reverse<(u128, Due)>>,
    count: u32,
    timers: Vec<Timer>,
    free: Vec<u32>,
}

impl Agenda {
    /// Schedules something. `tie` orders entries of the same time.
    pub(crate) fn put(&mut self, at: Nanos, tie: u32, due: Due) {
        self.count = self.count.wrapping_add(1);
        let key = (u128::from(at) << 64) | (u128::from(tie) << 32) | u128::from(self.count);
        self.heap.push(Reverse((key, due)));
    }

    /// The time of the next entry.
    pub(crate) fn next_at(&self) -> Option<Nanos> {
        self.heap.peek().map(|Reverse((key, _))| (key >> 64) as Nanos)
    }

    /// Takes the next entry, if it is due by then.
    pub(crate) fn pop(&mut self, by: Nanos) -> Option<Due> {
        self.next_at().filter(|at| *at <= by)?;
        self.heap.pop().map(|Reverse((_, due))| due)
    }

    /// Starts a timer. Returns its slot and round.
    pub(crate) fn arm(&mut self, at: Nanos, tie: u32, waker: Waker) -> (u32, u32) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.timers.push(Timer::default());
            u32::try_from(self.timers.len() - 1).expect("fewer than 2^32 sleeps wait at once")
        });
        let timer = &mut self.timers[slot as usize];
        timer.waker = Some(waker);
        let round = timer.round;
        if at < NEVER {
            self.put(at, tie, Due::Timer { slot, round });
        }
        (slot, round)
    }

    /// Changes the waker of a timer. Returns the old one, to be dropped without the lock.
    pub(crate) fn rearm(&mut self, slot: u32, waker: &Waker) -> Option<Waker> {
        let known = &mut self.timers[slot as usize].waker;
        if known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            return None;
        }
        known.replace(waker.clone())
    }

    /// Ends a timer, and returns its waker if it was running.
    pub(crate) fn disarm(&mut self, slot: u32, round: u32) -> Option<Waker> {
        let timer = &mut self.timers[slot as usize];
        if timer.round != round {
            return None;
        }
        timer.round = timer.round.wrapping_add(1);
        self.free.push(slot);
        timer.waker.take()
    }

    /// Whether this timer is running.
    pub(crate) fn is_armed(&self, slot: u32, round: u32) -> bool {
        self.timers[slot as usize].round == round
    }
}

#[cfg(test)]
mod tests {
    use super::{Agenda, Due};
    use std::task::Waker;

    #[test]
    fn the_earliest_comes_first_and_ties_follow_the_seed() {
        let mut agenda = Agenda::default();
        for (at, tie, machine) in [(7, 0, 0), (3, 9, 1), (3, 1, 2), (3, 1, 3)] {
            agenda.put(at, tie, Due::Resume(machine));
        }
        assert_eq!(agenda.next_at(), Some(3));
        let mut order = Vec::new();
        while let Some(Due::Resume(machine)) = agenda.pop(5) {
            order.push(machine);
        }
        assert_eq!(order, [2, 3, 1]);
        assert_eq!(agenda.next_at(), Some(7));
    }

    #[test]
    fn a_disarmed_timer_is_over_once() {
        let mut agenda = Agenda::default();
        let (slot, round) = agenda.arm(5, 0, Waker::noop().clone());
        assert!(agenda.is_armed(slot, round));
        assert!(agenda.disarm(slot, round).is_some());
        assert!(agenda.disarm(slot, round).is_none());
        let again = agenda.arm(6, 0, Waker::noop().clone());
        assert_eq!(again.0, slot);
        assert!(!agenda.is_armed(slot, round));
    }
}
