//! Decides which calls a queue refuses, once it gets more of them than it can serve.
//!
//! A queue in arrival order that drops only expired calls always serves the one that is about to expire, so
//! its work is wasted. But a long queue alone is no overload: a burst may still complete in time, and so may
//! the calls behind one slow call.
//!
//! A call is *late* once three quarters of its timeout have passed. A queue is *overloaded* if calls keep
//! being late although it keeps serving. It then refuses the calls that have waited for a tenth of their
//! timeout. That keeps the queue short, and is still a pause for a caller that retries at once.
//!
//! Calls with very different timeouts are judged apart, so that impatient callers cost patient ones nothing.

use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// How often calls must have been late, with a served one in between, before the queue is overloaded.
const ROUNDS: u32 = 4;

/// The pause before a request fails with `Busy`, so that a caller which retries at once does not spin.
pub(crate) const MIN_WAIT: Duration = Duration::from_millis(10);

/// A call that is waiting in a queue.
#[derive(Clone, Copy, Debug)]
pub struct Waiting {
    /// How long it has waited so far.
    pub waited: Duration,
    /// The time that it had when it arrived.
    pub timeout: Duration,
}

impl Waiting {
    /// Returns whether the call might no longer complete in time if it started now.
    pub fn is_late(self) -> bool {
        self.time_until_late().is_zero()
    }

    /// Returns how much longer the call can wait before it [is late](Waiting::is_late).
    pub fn time_until_late(self) -> Duration {
        (self.timeout - self.timeout / 4).saturating_sub(self.waited)
    }

    /// Returns whether the call has waited so little that no queue refuses it.
    pub(crate) fn is_recent(self) -> bool {
        self.waited < self.timeout / 10
    }
}

/// The late calls of one queue, by the order of magnitude of their timeouts.
#[derive(Debug, Default)]
pub struct Overload(SortedMap<u32, Lateness>);

/// A period in which calls with similar timeouts have been late again and again.
#[derive(Debug)]
struct Lateness {
    /// From when on it has lasted long enough.
    counts_from: Duration,
    /// When it ends, unless there is another round.
    ends_at: Duration,
    /// When a call was last late or refused.
    last_late: Duration,
    rounds: u32,
    /// The queue's count of served calls in the last round.
    served: u64,
    is_overload: bool,
}

impl Overload {
    /// Returns whether the queue must refuse this call. `served` is a number that changes whenever the queue
    /// has served a call.
    pub fn must_refuse(&mut self, call: Waiting, served: u64, now: Duration) -> bool {
        if call.is_recent() {
            return false;
        }
        let class = call.timeout.as_millis().max(1).ilog2();
        // A call that has arrived well after the last late one belongs to a new burst.
        let is_new =
            |lateness: &Lateness| now.saturating_sub(lateness.last_late) > call.waited + call.timeout / 10;
        self.0.retain(|other, lateness| now < lateness.ends_at && !(*other == class && is_new(lateness)));
        if !call.is_late() && !self.0.get(&class).is_some_and(|lateness| lateness.is_overload) {
            return false;
        }
        let ends_at = now.saturating_add(call.timeout / 2);
        let counts_from = now.saturating_add(call.timeout / 10);
        let first = Lateness { counts_from, ends_at, last_late: now, rounds: 1, served, is_overload: false };
        let lateness = self.0.entry(class).or_insert(first);
        lateness.last_late = now;
        if std::mem::replace(&mut lateness.served, served) != served {
            lateness.rounds = lateness.rounds.saturating_add(1);
            lateness.ends_at = ends_at;
            lateness.is_overload = lateness.rounds >= ROUNDS && now >= lateness.counts_from;
        }
        lateness.is_overload
    }

    /// Returns whether earlier calls can still affect the verdict on the next one.
    pub(crate) fn has_late_calls(&self, now: Duration) -> bool {
        self.0.values().any(|lateness| now < lateness.ends_at)
    }

    /// Returns whether the queue has been refusing calls lately.
    pub fn is_overloaded(&self, now: Duration) -> bool {
        self.0.values().any(|lateness| lateness.is_overload && now < lateness.ends_at)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Overload, Waiting};

    const MILLI: Duration = Duration::from_millis(1);

    fn call(waited: u32, timeout: u32) -> Waiting {
        Waiting { waited: waited * MILLI, timeout: timeout * MILLI }
    }

    /// Judges a late call every 10 ms for this long. `served` gets the time.
    fn after_late_calls(millis: u32, served: fn(u32) -> u32) -> Overload {
        let mut overload = Overload::default();
        for at in (0..=millis).step_by(10) {
            overload.must_refuse(call(800, 1000), served(at).into(), at * MILLI);
        }
        overload
    }

    #[test]
    fn calls_that_keep_being_late_shorten_the_wait_until_none_is_refused_for_a_while() {
        let mut overload = after_late_calls(100, |at| at);
        assert!(!overload.must_refuse(call(99, 1000), 101, 101 * MILLI));
        assert!(overload.must_refuse(call(100, 1000), 102, 102 * MILLI));
        assert!(overload.is_overloaded(601 * MILLI) && !overload.is_overloaded(602 * MILLI));
        assert!(!overload.must_refuse(call(700, 1000), 103, 602 * MILLI));
    }

    #[test]
    fn neither_a_stall_nor_the_queue_behind_it_is_an_overload() {
        assert!(!after_late_calls(5000, |_| 0).is_overloaded(5000 * MILLI));
        assert!(!after_late_calls(90, |at| at).is_overloaded(90 * MILLI));
    }

    #[test]
    fn burst_after_an_overload_is_not_refused() {
        assert!(!after_late_calls(100, |at| at).must_refuse(call(200, 1000), 101, 450 * MILLI));
    }

    #[test]
    fn patient_call_keeps_waiting() {
        assert!(!after_late_calls(100, |at| at).must_refuse(call(5000, 10_000), 101, 101 * MILLI));
    }
}
