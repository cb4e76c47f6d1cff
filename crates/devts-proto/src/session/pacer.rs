//! Limits the bulk data in flight to what keeps the link busy, since any more only delays other traffic.
//!
//! A request cannot overtake bytes that are already in a socket buffer or a router. The pacer therefore times
//! acknowledgements, and steers towards a round trip of twice that of the idle link plus [`TOLERATED_DELAY`].
//! The idle round trip changes with the route and with other traffic. As in BBR, a congested link is
//! occasionally drained to measure it again.
//!
//! Each lane has its own limit. The call lane can stall behind a handler that waits for a large reply, so a
//! common limit could deadlock.

use super::lane::Lane;
use crate::time::Instant;
use alloc::collections::VecDeque;
use core::time::Duration;

const INITIAL_LIMIT: usize = 256 << 10;
const MIN_LIMIT: usize = 64 << 10;
pub(super) const MIN_BATCH: usize = 16 << 10;
const MAX_BATCH: usize = 128 << 10;
/// Covers the scheduling delays of a busy host, which dwarf the round trip of a local network.
const TOLERATED_DELAY: Duration = Duration::from_millis(20);
const DRAIN_INTERVAL: Duration = Duration::from_secs(5);

/// Bulk data whose acknowledgement is requested, and timed, as a whole.
#[derive(Clone, Copy, Debug, Default)]
struct Batch {
    len: usize,
    /// The lane offset after its last byte.
    end: u64,
    /// The bulk bytes that were in flight ahead of it.
    ahead: usize,
    /// Whether it has the drained link to itself. Bytes behind it would delay its acknowledgement too,
    /// because that is requested at the end of a write.
    is_probe: bool,
    /// When the link first had the chance to send it.
    since: Option<Instant>,
    is_ack_requested: bool,
}

/// The unacknowledged bulk data of one lane.
#[derive(Debug)]
struct Flight {
    limit: usize,
    max_limit: usize,
    /// The total length of `batches` and `filling`.
    len: usize,
    batches: VecDeque<Batch>,
    /// The newest bytes, which are too few to be worth an acknowledgement of their own.
    filling: Batch,
}

#[derive(Debug)]
pub(super) struct Pacer {
    /// For [`Lane::Calls`] and [`Lane::Replies`].
    flights: [Flight; 2],
    idle_round_trip: Option<Duration>,
    is_draining: bool,
    drained_at: Option<Instant>,
}

impl Pacer {
    /// Takes the highest limit of each lane.
    pub(super) fn new(max_limits: [usize; 2]) -> Pacer {
        let flight = |max_limit| Flight {
            limit: INITIAL_LIMIT.min(max_limit),
            max_limit,
            len: 0,
            batches: VecDeque::new(),
            filling: Batch::default(),
        };
        Pacer { flights: max_limits.map(flight), idle_round_trip: None, is_draining: false, drained_at: None }
    }

    pub(super) fn in_flight(&self, lane: Lane) -> usize {
        self.flights[lane as usize].len
    }

    /// Returns the bytes in flight at which the lane takes no more bulk data.
    pub(super) fn limit(&self, lane: Lane) -> usize {
        if self.is_draining { MIN_BATCH } else { self.flights[lane as usize].limit }
    }

    pub(super) fn has_capacity(&self, lane: Lane) -> bool {
        self.in_flight(lane) < self.limit(lane)
    }

    /// Several batches fit into the limit, so that the link stays busy while the first is acknowledged.
    pub(super) fn batch_len(&self, lane: Lane) -> usize {
        (self.limit(lane) / 4).clamp(MIN_BATCH, MAX_BATCH)
    }

    pub(super) fn target_round_trip(&self) -> Duration {
        2 * self.idle_round_trip.unwrap_or_default() + TOLERATED_DELAY
    }

    /// Records that the `len` bytes before the offset `end` are bulk data.
    pub(super) fn written(&mut self, lane: Lane, len: usize, end: u64) {
        let batch_len = self.batch_len(lane);
        let flight = &mut self.flights[lane as usize];
        flight.len += len;
        flight.filling.len += len;
        flight.filling.end = end;
        if flight.filling.len >= batch_len {
            flight.filling.ahead = flight.len - flight.filling.len;
            flight.filling.is_probe = self.is_draining && flight.batches.is_empty();
            flight.batches.push_back(core::mem::take(&mut flight.filling));
        }
    }

    /// Records a write to the link, after which the lane is transmitted up to `position`. Returns whether to
    /// request an acknowledgement.
    pub(super) fn transmitted(&mut self, now: Instant, lane: Lane, position: u64) -> bool {
        let batches = self.flights[lane as usize].batches.iter_mut().rev();
        let mut needs_ack = false;
        for batch in batches.take_while(|batch| !batch.is_ack_requested) {
            batch.since.get_or_insert(now);
            batch.is_ack_requested = batch.end <= position;
            needs_ack |= batch.is_ack_requested;
        }
        needs_ack
    }

    /// Releases the bytes before the offset `upto`. Without `now`, the acknowledgement is not timed.
    pub(super) fn acked(&mut self, now: Option<Instant>, lane: Lane, upto: u64) {
        while let Some(&batch) = self.flights[lane as usize].batches.front().filter(|batch| batch.end <= upto)
        {
            let flight = &mut self.flights[lane as usize];
            flight.batches.pop_front();
            flight.len -= batch.len;
            if let Some((now, since)) = now.zip(batch.since) {
                self.update_idle_round_trip(now, batch, now.since(since));
                self.update_limit(lane, batch, now.since(since));
            }
        }
        let flight = &mut self.flights[lane as usize];
        if flight.filling.end <= upto {
            flight.len -= core::mem::take(&mut flight.filling).len;
        }
    }

    /// Discards all timings after a reconnect, because the new link may take another route.
    pub(super) fn relinked(&mut self) {
        self.idle_round_trip = None;
        self.drained_at = None;
        for batch in self.flights.iter_mut().flat_map(|flight| &mut flight.batches) {
            batch.since = None;
            batch.is_ack_requested = false;
        }
    }

    fn update_idle_round_trip(&mut self, now: Instant, batch: Batch, round_trip: Duration) {
        if self.is_draining && batch.is_probe {
            self.is_draining = false;
            self.drained_at = Some(now);
            self.idle_round_trip = None;
        }
        let idle = self.idle_round_trip.map_or(round_trip, |idle| idle.min(round_trip));
        self.idle_round_trip = Some(idle);
        // A probe has at least `MIN_BATCH` bytes, so that many bytes add at most `idle` of queueing delay. A
        // longer delay means that `idle` is outdated. Drain early then, or the limit would stay at its
        // minimum.
        let batches = (batch.ahead + batch.len).div_ceil(MIN_BATCH) as u32;
        let is_outdated = round_trip > idle * batches + 2 * TOLERATED_DELAY;
        let interval = if is_outdated { DRAIN_INTERVAL.min(4 * round_trip) } else { DRAIN_INTERVAL };
        let is_congested = round_trip > idle + TOLERATED_DELAY;
        self.is_draining |= is_congested && self.drained_at.is_none_or(|at| now >= at + interval);
    }

    fn update_limit(&mut self, lane: Lane, batch: Batch, round_trip: Duration) {
        let target = self.target_round_trip();
        let delivered = batch.ahead + batch.len;
        // What the link delivers within the target, but at most a doubling per round trip.
        let ideal = delivered as u128 * target.as_nanos() / round_trip.max(target / 2).as_nanos();
        let Flight { limit, max_limit, .. } = &mut self.flights[lane as usize];
        let adapted = match round_trip <= target {
            true => (ideal as usize).max(*limit),
            // One late acknowledgement says little, so the limit falls gradually.
            false => (ideal as usize).clamp(*limit - *limit / 8, *limit),
        };
        *limit = adapted.max(MIN_LIMIT).min(*max_limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A link with an unlimited queue, and a sender that always has more.
    struct Link {
        pacer: Pacer,
        now: Instant,
        idle_at: Instant,
        end: u64,
        acks: VecDeque<(Instant, u64)>,
    }

    impl Link {
        /// Returns the used share of `rate` over 10 s, and the longest wait in the queue.
        fn run(&mut self, rate: f64, round_trip: Duration) -> (f64, Duration) {
            let start = self.end;
            let until = self.now + Duration::from_secs(10);
            let mut longest = Duration::ZERO;
            while self.now < until {
                while self.pacer.has_capacity(Lane::Calls) {
                    let len = self.pacer.batch_len(Lane::Calls);
                    self.end += len as u64;
                    self.pacer.written(Lane::Calls, len, self.end);
                    assert!(self.pacer.transmitted(self.now, Lane::Calls, self.end));
                    self.idle_at = self.idle_at.max(self.now) + Duration::from_secs_f64(len as f64 / rate);
                    self.acks.push_back((self.idle_at + round_trip, self.end));
                }
                longest = longest.max(self.idle_at.since(self.now));
                let (at, upto) = self.acks.pop_front().unwrap();
                self.now = self.now.max(at);
                self.pacer.acked(Some(self.now), Lane::Calls, upto);
            }
            ((self.end - start) as f64 / (10.0 * rate), longest)
        }
    }

    #[test]
    fn link_stays_busy_and_its_queue_short_while_the_route_changes() {
        let now = Instant::ZERO;
        let mut link =
            Link { pacer: Pacer::new([3 << 20; 2]), now, idle_at: now, end: 0, acks: VecDeque::new() };
        for (rate, millis) in [(1.25e6, 2), (5e7, 50), (1.25e6, 2), (1.25e7, 100), (1.25e8, 0)] {
            let round_trip = Duration::from_millis(millis);
            let (share, _) = link.run(rate, round_trip);
            assert!(share > 0.8, "{rate} B/s, {millis} ms: {share} right after the change");
            for _ in 0..3 {
                let (share, wait) = link.run(rate, round_trip);
                let limit = 2 * round_trip + Duration::from_millis(70);
                assert!(share > 0.9 && wait < limit, "{rate} B/s, {millis} ms: {share}, {wait:?}");
            }
        }
    }
}
