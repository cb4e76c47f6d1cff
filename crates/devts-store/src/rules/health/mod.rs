//! The health of a replica, in the [model](devts::__private::health) that all nodes share.
//!
//! A replica cannot tell by itself whether it is slow or the load is high, and only the first may take it
//! out. So it compares its [`lag`] and its [`disk`] with the [`Measurements`] of its peers. One that hears of
//! no peer is well. Nothing here times a message, so a replica that is merely far away is well too.
//!
//! The same measurements set the [`pace`] of its own commands, which keeps it from causing the lag of a peer.

mod disk;
mod lag;
mod pace;
#[cfg(test)]
mod tests;

use crate::machine::callers::pacing::Pacing;
use devts::__private::health::{HANGS_AFTER, HARMLESS_LAG, Health, State, Symptoms, UNWELL_AFTER};
use disk::Disk;
use lag::Lag;
use pace::{Pace, TOLERANCE, pause_to_request};
use std::ops::Range;
use std::time::Duration;

/// How many times slower than its peers a replica must be.
const FACTOR: u32 = 4;

/// How long the result of a poll counts. It covers the loss of one of the periodic ones.
pub(crate) const POLL_TTL: Duration = UNWELL_AFTER;

/// What a replica tells its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Measurements {
    /// The index that its state machine has applied, if the replica serves.
    pub(crate) progress: Option<u64>,
    pub(crate) lag: Duration,
    /// How long a write to its journal takes without noise, if the replica is well.
    pub(crate) write_time: Option<Duration>,
    /// For how long bulk writers should pause, so that it can catch up although it is behind.
    pub(crate) requested_pause: Duration,
}

/// The outcome of one poll of the peers.
#[derive(Debug)]
pub(crate) struct Poll {
    pub(crate) peers: Vec<Peer>,
    pub(crate) quorum: usize,
    pub(crate) requested: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) measurements: Measurements,
    pub(crate) votes: bool,
    pub(crate) is_well: bool,
}

impl Poll {
    /// Returns an index that more than half of the peers have applied, and a lag that as many do not exceed.
    /// Only those that serve count.
    fn of_most_peers(&self) -> Option<(u64, Duration)> {
        let serving = |Peer { measurements, .. }: &Peer| Some((measurements.progress?, measurements.lag));
        let (mut indexes, mut lags): (Vec<_>, Vec<_>) = self.peers.iter().filter_map(serving).unzip();
        indexes.sort_unstable_by_key(|index| std::cmp::Reverse(*index));
        lags.sort_unstable();
        let half = self.peers.len() / 2;
        Some((*indexes.get(half)?, lags[half]))
    }
}

/// The state of the replica at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Observation {
    /// The index up to which the state machine has applied the Raft log.
    pub(crate) applied: u64,
    pub(crate) committed: u64,
    /// How many commands of this node it has applied.
    pub(crate) served: u64,
    /// For how long the write to the journal that is in progress has lasted.
    pub(crate) write: Duration,
    /// Whether the commands of this node have been waiting for long, or are refused.
    pub(crate) are_callers_waiting: bool,
    /// Whether this node has a bulk writer, whose commands wait by design.
    pub(crate) has_bulk_writer: bool,
    /// Whether the replica has yet to catch up after a start or an outage.
    pub(crate) is_starting: bool,
    /// The off switch: the replica acts as if it were well.
    pub(crate) only_reports: bool,
}

/// Owns all that a replica knows about its health.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    observed: Observation,
    lag: Lag,
    disk: Disk,
    pace: Pace,
    health: Health,
    polled_at: Duration,
    /// When a poll last found that most peers serve, and whether that was the latest one.
    peers_served_at: Option<Duration>,
    did_peers_just_serve: bool,
}

impl Monitor {
    /// Returns the state on which the replica acts.
    pub(crate) fn state(&self) -> State {
        if self.observed.only_reports { State::Well } else { self.diagnosis() }
    }

    /// Returns the state for the log, the status and the metrics.
    pub(crate) fn diagnosis(&self) -> State {
        self.health.state()
    }

    /// Returns whether the replica is slow, whatever else it is.
    pub(crate) fn is_slow(&self) -> bool {
        self.state() != State::Well && self.health.is_slow()
    }

    pub(crate) fn is_on_probation(&self) -> bool {
        self.health.is_on_probation()
    }

    /// Returns for how long the oldest committed entry has been waiting for the state machine.
    pub(crate) fn lag(&self, now: Duration) -> Duration {
        self.lag.get(now)
    }

    /// Returns whether the replica should act on a lag that is long by any measure, whatever its peers do.
    pub(crate) fn hangs(&self, now: Duration) -> bool {
        !self.observed.only_reports && self.lag(now) >= HANGS_AFTER
    }

    /// Returns whether a starting replica has yet to catch up with its peers.
    pub(crate) fn is_catching_up(&self, now: Duration) -> bool {
        !self.observed.only_reports && self.do_most_peers_serve(now) && self.lag.trails()
    }

    /// Returns how the commands of this node wait for slower replicas.
    pub(crate) fn pacing(&self, now: Duration) -> Pacing {
        if self.observed.only_reports { Pacing::default() } else { self.pace.get(now) }
    }

    pub(crate) fn measurements(&self, now: Duration) -> Measurements {
        // Disks that stall together must learn of each other before any of them has failed.
        let serves = self.state() < State::Behind && self.observed.write < HANGS_AFTER;
        Measurements {
            progress: serves.then_some(self.observed.applied),
            lag: self.lag(now),
            write_time: self.disk.write_time().filter(|_| self.state() == State::Well),
            requested_pause: self.requested_pause(now),
        }
    }

    fn requested_pause(&self, now: Duration) -> Duration {
        let is_recovering =
            self.state() == State::Behind && !self.is_slow() && self.lag.is_machine_quick(now);
        if is_recovering { pause_to_request(self.is_on_probation(), now) } else { Duration::ZERO }
    }

    pub(crate) fn on_write(&mut self, time: Duration, bytes: usize, now: Duration) {
        self.disk.on_write(time, bytes, now);
    }

    /// Takes the time in which a turn has applied commands. No tick runs then, but it is no pause.
    pub(crate) fn on_turn_applied(&mut self, time: Range<Duration>) {
        self.lag.on_running(time);
    }

    pub(crate) fn observe(&mut self, observation: Observation, now: Duration) {
        self.lag.on_running(now..now);
        let before = std::mem::replace(&mut self.observed, observation);
        let served = observation.served.saturating_sub(before.served);
        self.pace.on_applied(served, observation.applied.saturating_sub(before.applied));
        self.lag.on_committed(observation.committed, now);
        self.lag.on_applied(observation.applied, now);
        if observation.is_starting {
            self.health.forgive();
        }
        self.health.review(self.symptoms(now), now);
    }

    fn symptoms(&self, now: Duration) -> Symptoms {
        let Observation { write, are_callers_waiting, has_bulk_writer, .. } = self.observed;
        let lag = self.lag(now);
        // A replica can keep its lag short by holding back its own callers.
        let is_noticed = lag >= UNWELL_AFTER || (are_callers_waiting && !has_bulk_writer);
        // It returns only once it is clearly well, or it would leave again with its first callers.
        let is_out = self.diagnosis() >= State::Behind;
        Symptoms {
            lag,
            write,
            is_disk_slow: self.disk.is_slow(write, now),
            holds_up_callers: (is_noticed || is_out) && self.lag.trails(),
            do_most_peers_serve: self.do_most_peers_serve(now),
        }
    }

    /// Leaving needs the latest poll, but a lost response or an election must not bring a replica back.
    fn do_most_peers_serve(&self, now: Duration) -> bool {
        let is_recent = self.peers_served_at.is_some_and(|at| now < at + POLL_TTL);
        is_recent && (self.did_peers_just_serve || self.diagnosis() >= State::Behind)
    }

    /// Returns whether a store that has no other reason for periodic polls needs them.
    pub(crate) fn needs_polls(&self) -> bool {
        self.diagnosis() != State::Well || self.disk.may_be_slow()
    }

    /// Returns whether the peers should be polled now, in addition to the periodic polls. That is so while
    /// this replica may outpace them, or lags itself.
    pub(crate) fn begin_quick_poll(&mut self, now: Duration) -> bool {
        let Pacing { is_on, is_cautious, .. } = self.pacing(now);
        let interval = if is_cautious || (is_on && self.observed.has_bulk_writer) {
            Some(TOLERANCE / 2)
        } else {
            Some(HARMLESS_LAG / 2).filter(|interval| self.lag(now).max(self.observed.write) > *interval)
        };
        let is_due = interval.is_some_and(|interval| now >= self.polled_at + interval);
        if is_due {
            self.polled_at = now;
        }
        is_due
    }

    /// Takes effect with the next [`observe`](Monitor::observe).
    pub(crate) fn on_poll(&mut self, poll: &Poll, now: Duration) {
        let of_most = poll.of_most_peers();
        self.did_peers_just_serve = of_most.is_some();
        if let Some((index, lag)) = of_most {
            self.peers_served_at = Some(now);
            // Behind a thin link, the replica learns of a commit from its peers long before it has the entry.
            self.lag.on_committed(index, now);
            self.lag.on_applied(self.observed.applied, now);
            self.lag.on_lag_of_peers(lag, poll.requested);
        }
        self.disk.on_poll(poll);
        self.pace.on_poll(poll, self.observed.applied, self.lag(now), now);
    }
}
