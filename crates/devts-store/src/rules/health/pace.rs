//! `Pace`: when the commands of this node wait for replicas that are slower.
//!
//! A writer that looked only at its own state machine would leave slower ones ever further behind, and fail
//! their callers. So bulk commands pause for any peer that trails this replica. If most replicas trail, they
//! cannot leave the load balancer, so a node that writes much pauses its other commands too.
//!
//! A peer that never catches up must not starve a writer. So such a pause has a time limit and ends once it
//! stops reducing the lag, the next one needs a further poll, and only peers that are well cause one.
//!
//! A batch at full speed would then leave a replica no time to make up for a stall. So one that is behind,
//! but whose machine is quick again, [requests](pause_to_request) pauses of bulk commands. A writer grants
//! them for at most three quarters of the time.

use super::{POLL_TTL, Peer, Poll};
use crate::machine::callers::pacing::{BULK_TIMEOUT, Pacing, Paused};
use devts::__private::health::{HANGS_AFTER, HARMLESS_LAG, MAX_LAG};
use std::ops::Range;
use std::time::Duration;

/// By how much the lag of a peer may exceed that of this replica. By the time that it does, the peer has
/// queued several times as much work.
pub(super) const TOLERANCE: Duration = HARMLESS_LAG.checked_div(4).unwrap();

/// How many times longer a granted pause is than the gap after it.
const PAUSE_PER_GAP: u32 = (MAX_LAG.as_millis() / HARMLESS_LAG.as_millis()) as u32;

/// About this many of the latest entries decide whether this node is a main writer.
const RECENT_ENTRIES: u64 = 128;

/// Returns the pause that a recovering replica requests.
///
/// Until it has caught up, the requested pauses follow this replica's clock, so that all writers pause at the
/// same time. If each chose its own gaps, one of them would nearly always be writing.
pub(super) fn pause_to_request(has_caught_up: bool, now: Duration) -> Duration {
    let cycle = MAX_LAG + HARMLESS_LAG;
    let elapsed = if has_caught_up { 0 } else { now.as_millis() % cycle.as_millis() };
    MAX_LAG.saturating_sub(Duration::from_millis(elapsed as u64))
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    of: Paused,
    since: Duration,
    round: Round,
}

/// A part of a pause, in which the peers apply what was waiting for them at its start.
#[derive(Clone, Copy, Debug)]
struct Round {
    index: u64,
    /// The longest lag of a peer at the start.
    lag: Duration,
}

impl Pause {
    fn has_timed_out(&self, now: Duration) -> bool {
        let limit = match self.of {
            Paused::OnlyBulk | Paused::Bulk => BULK_TIMEOUT / 10,
            Paused::All => MAX_LAG,
        };
        now >= self.since + limit
    }
}

#[derive(Debug, Default)]
pub(super) struct Pace {
    pause: Option<Pause>,
    /// The latest pause that was granted at the request of a peer.
    granted: Range<Duration>,
    /// When a poll last found that most replicas trail.
    most_trailed_at: Option<Duration>,
    /// The numbers of this node's commands and of all entries among those that were applied lately.
    own: u64,
    all: u64,
}

impl Pace {
    pub(super) fn get(&self, now: Duration) -> Pacing {
        let granted = self.granted.contains(&now).then_some(Paused::OnlyBulk);
        Pacing {
            is_on: true,
            paused: self.pause.filter(|pause| !pause.has_timed_out(now)).map(|pause| pause.of).or(granted),
            is_cautious: self.most_trailed_at.is_some_and(|at| now < at + POLL_TTL),
        }
    }

    pub(super) fn on_applied(&mut self, own: u64, all: u64) {
        self.own += own;
        self.all += all;
        while self.all > RECENT_ENTRIES {
            self.own = self.own.div_ceil(2);
            self.all /= 2;
        }
    }

    /// `applied` and `lag` are those of this replica.
    pub(super) fn on_poll(&mut self, poll: &Poll, applied: u64, lag: Duration, now: Duration) {
        let lagging =
            poll.peers.iter().map(|peer| peer.measurements).filter(|peer| peer.lag > lag + TOLERANCE);
        self.grant(lagging.map(|peer| peer.requested_pause).max().unwrap_or_default(), now);
        self.review_pause(poll, applied, lag, now);
    }

    /// A pause is never extended and is followed by a gap, because the requests of several peers can overlap.
    /// The gap has the same share as in the cycle of [`pause_to_request`].
    fn grant(&mut self, requested: Duration, now: Duration) {
        let Range { start, end } = self.granted;
        let requested_end = now + requested.min(MAX_LAG);
        if now < end {
            self.granted.end = end.min(requested_end);
        } else if now >= end + (end - start) / PAUSE_PER_GAP {
            self.granted = now..requested_end;
        }
    }

    /// Starts, continues or ends the pause for the peers that are well.
    fn review_pause(&mut self, poll: &Poll, applied: u64, lag: Duration, now: Duration) {
        let trailing = |Peer { measurements, is_well, .. }: &Peer| {
            let paces = *is_well && measurements.lag < HANGS_AFTER;
            let progress = measurements.progress.filter(|progress| *progress < applied)?;
            (paces && measurements.lag > lag + TOLERANCE).then_some((progress, measurements.lag))
        };
        let (indexes, lags): (Vec<_>, Vec<_>) = poll.peers.iter().filter_map(trailing).unzip();
        let Some((&progress, &longest_lag)) = indexes.iter().min().zip(lags.iter().max()) else {
            self.pause = None;
            return;
        };
        // The lags of equal machines differ by up to two times, as their batches begin and end.
        let slower = lags.iter().filter(|of_peer| **of_peer > 2 * lag + TOLERANCE).count();
        let replicas = poll.peers.len() + 1;
        // A node that has written less than half of its share is not the cause, and would pause in vain.
        let is_main_writer = 2 * self.own * replicas as u64 >= self.all;
        let of = if 2 * slower > replicas && is_main_writer { Paused::All } else { Paused::Bulk };
        if of == Paused::All {
            self.most_trailed_at = Some(now);
        }
        let round = Round { index: applied, lag: longest_lag };
        self.pause = match self.pause {
            None => Some(Pause { of, since: now, round }),
            Some(pause) if pause.has_timed_out(now) => None,
            Some(pause) if progress < pause.round.index => Some(Pause { of, ..pause }),
            Some(pause) => (round.lag < pause.round.lag).then_some(Pause { of, round, ..pause }),
        };
    }
}
