//! Whether a replica is so much slower than its peers that it gives up its duties.
//!
//! A node cannot tell by itself whether it is slow or the load is high, and only the first may take it out.
//! So each node compares itself with the [`Measurements`] of its peers, and the cure must not become the
//! outage:
//!
//! * A verdict needs most peers to be well, so it never takes out most nodes. A node that hears of no peer
//!   has none.
//! * The cause must last for some seconds. Returning takes longer, and longer after each relapse.
//! * Nothing here times a message, so a node that is merely far away is healthy.

mod suspension;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;
use suspension::Suspension;

/// How many times slower than its peers a node must be.
const FACTOR: u32 = 4;

/// By how much a write must be slower too, so that a caller would notice.
const NOTICEABLE: Duration = Duration::from_millis(15);
/// For how long, and for how many writes in a row, a disk must have been slow. A write of several seconds
/// counts as up to three.
const SLOW_FOR: Duration = Duration::from_secs(6);
const SLOW_WRITES: u32 = 5;
/// A larger write is judged by its time for this many bytes. Each node forms its own group commits, and near
/// the limit of equal disks, those of one node can be many times larger.
const COMPARED_BYTES: usize = 256 << 10;
const SLOW_SUSPENSION: Duration = Duration::from_secs(30);

/// A node that has had work but no progress for this long stops reporting its progress. Replicas that wait
/// for the same slow command can be at different indexes.
const WAITING: Duration = Duration::from_secs(2);
/// How long a node may take at least to reach the index of its peers. A machine holds back its callers
/// from 3 s on, so the verdict comes before they fail.
const GRACE: Duration = Duration::from_secs(2);
/// For how long it must have been missing those deadlines.
const BEHIND_FOR: Duration = Duration::from_secs(4);
/// A shorter delay from the commit of an entry to applying it is never held against a node.
const HARMLESS_DELAY: Duration = Duration::from_secs(1);
/// For how long the longest such delay is reported. It covers the interval between two polls.
const PEAK_TTL: Duration = Duration::from_secs(3);
const UNABLE_SUSPENSION: Duration = Duration::from_secs(10);
/// How long the progress of the peers counts. It covers one lost poll.
const REPORT_TTL: Duration = Duration::from_secs(5);
const MAX_TARGETS: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    #[default]
    Healthy,
    /// Its disk is much slower than those of a quorum. It does not lead.
    Slow,
    /// It cannot keep up with its peers, whatever the cause. It also leaves the load balancer, counts as a
    /// failure, and loses its vote to a spare.
    Unable,
}

/// What a node tells its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Measurements {
    /// The index that its state machine has applied, unless the node stands still or is unable itself.
    pub(crate) progress: Option<u64>,
    /// The longest recent time from the commit of an entry to applying it.
    pub(crate) delay: Duration,
    /// How long a write to its journal takes without noise, unless it has a verdict itself.
    pub(crate) write_time: Option<Duration>,
}

/// The outcome of one poll of the peers.
#[derive(Debug)]
pub(crate) struct Poll {
    /// Each peer with whether it votes.
    pub(crate) peers: Vec<(Measurements, bool)>,
    pub(crate) quorum: usize,
    /// This node's writes since the previous poll.
    pub(crate) writes: Option<Writes>,
    /// For how long the write in progress has lasted.
    pub(crate) current_write: Option<Duration>,
    /// Whether this node has yet to catch up after a start or an outage. That is no fault, so it may return
    /// as soon as it has.
    pub(crate) is_starting: bool,
    /// Whether this node holds back its callers because of its machine. That can keep it from falling further
    /// behind.
    pub(crate) is_holding: bool,
}

/// Some writes to the journal. Noise delays only some writes, so the fastest one is compared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writes {
    count: u32,
    fastest: Duration,
}

impl Writes {
    pub(crate) fn may_be_slow(self) -> bool {
        self.fastest > NOTICEABLE
    }
}

/// The state of the node at a tick.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    /// The index up to which the state machine has applied the Raft log.
    pub(crate) applied: u64,
    pub(crate) committed: u64,
    pub(crate) has_work: bool,
}

/// An index that most peers have reached, and when this node should have too.
#[derive(Clone, Copy, Debug)]
struct Target {
    index: u64,
    deadline: Duration,
}

/// A period in which the node has reached no target in time.
#[derive(Clone, Copy, Debug)]
struct Behind {
    since: Duration,
    /// Set by a poll that finds the peers still well.
    is_confirmed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Judge {
    applied: u64,
    /// Since when the node has had work, without a change of that index.
    waiting_since: Option<Duration>,
    /// The entry whose delay is being timed, and when it was committed.
    probe: Option<(u64, Duration)>,
    /// The longest recent delay.
    peak_delay: Duration,
    peak_measured_at: Duration,
    /// The delay beyond which this node is much slower than its peers.
    tolerable_delay: Duration,
    /// Since when the node has been holding back its callers with such a delay.
    holding_since: Option<Duration>,
    targets: VecDeque<Target>,
    behind: Option<Behind>,
    /// When most peers last reported their progress.
    peers_were_well_at: Option<Duration>,
    unable: Suspension,

    average_write: Option<Duration>,
    /// The fastest write before the latest poll that followed any.
    fastest_write: Option<Duration>,
    writes: Option<Writes>,
    /// Since when all writes have been slow, and their number.
    slow_writes: Option<(Duration, u32)>,
    slow: Suspension,
}

impl Judge {
    pub(crate) fn verdict(&self, now: Duration) -> Verdict {
        let are_peers_well = self.peers_were_well_at.is_some_and(|at| now < at + REPORT_TTL);
        if are_peers_well && (self.is_behind() || self.unable.is_active(now)) {
            Verdict::Unable
        } else if self.slow.is_active(now) {
            Verdict::Slow
        } else {
            Verdict::Healthy
        }
    }

    /// Returns whether the cause of [`Verdict::Unable`] still lasts.
    pub(crate) fn is_behind(&self) -> bool {
        self.behind.is_some_and(|behind| behind.is_confirmed)
    }

    /// See [`Measurements::delay`].
    pub(crate) fn delay(&self) -> Duration {
        self.peak_delay
    }

    /// Returns whether the node has work, but has made no progress lately.
    pub(crate) fn stands_still(&self, now: Duration) -> bool {
        self.waited(now) >= WAITING
    }

    pub(crate) fn measurements(&self, now: Duration) -> Measurements {
        let keeps_up = !self.stands_still(now) && self.verdict(now) != Verdict::Unable;
        Measurements {
            progress: keeps_up.then_some(self.applied),
            delay: self.peak_delay,
            write_time: self.write_time().filter(|_| self.verdict(now) == Verdict::Healthy),
        }
    }

    /// A busy processor lifts the average, which would hide a slow disk of a peer. The fastest write alone
    /// may be a small one among large ones, which would make a healthy peer look slow.
    fn write_time(&self) -> Option<Duration> {
        let average = self.average_write?;
        Some(self.fastest_write.unwrap_or(average).clamp(average / 2, average))
    }

    pub(crate) fn on_write(&mut self, time: Duration, bytes: usize) {
        let time = time / bytes.div_ceil(COMPARED_BYTES).max(1) as u32;
        self.average_write = Some(self.average_write.map_or(time, |average| (average * 3 + time) / 4));
        let writes = self.writes.get_or_insert(Writes { count: 0, fastest: time });
        *writes = Writes { count: writes.count.saturating_add(1), fastest: writes.fastest.min(time) };
    }

    /// Returns the writes since the last call, for the next [`Poll`].
    pub(crate) fn take_writes(&mut self) -> Option<Writes> {
        self.writes.take().inspect(|writes| self.fastest_write = Some(writes.fastest))
    }

    pub(crate) fn observe(
        &mut self,
        Observation { applied, committed, has_work }: Observation,
        now: Duration,
    ) {
        let has_advanced = std::mem::replace(&mut self.applied, applied) != applied;
        self.waiting_since = has_work.then(|| self.waiting_since.filter(|_| !has_advanced).unwrap_or(now));
        let delay = self.time_delay(committed, now);
        // A node returns only once it is clearly well, or it would leave again with its first callers.
        if self.unable.is_active(now) && (self.is_behind() || delay > self.tolerable_delay) {
            self.unable.impose(UNABLE_SUSPENSION, now);
        }
        self.review_targets(now);
    }

    /// Returns the present delay. One entry at a time is timed.
    fn time_delay(&mut self, committed: u64, now: Duration) -> Duration {
        let delay = self.probe.map_or(Duration::ZERO, |(_, since)| now - since);
        if delay >= self.peak_delay || now >= self.peak_measured_at + PEAK_TTL {
            self.peak_delay = delay;
            self.peak_measured_at = now;
        }
        self.probe.take_if(|(index, _)| *index <= self.applied);
        if committed > self.applied {
            self.probe.get_or_insert((committed, now));
        }
        delay
    }

    fn review_targets(&mut self, now: Duration) {
        let reached = self.targets.partition_point(|target| target.index <= self.applied);
        let was_in_time = self.targets.drain(..reached).any(|target| now < target.deadline);
        if was_in_time || self.targets.is_empty() {
            self.behind = None;
        }
        if let Some(missed) = self.targets.front().filter(|target| now >= target.deadline) {
            self.behind.get_or_insert(Behind { since: missed.deadline, is_confirmed: false });
        }
    }

    pub(crate) fn on_poll(&mut self, poll: &Poll, now: Duration) {
        self.compare_progress(poll, now);
        self.compare_writes(poll, now);
    }

    fn compare_progress(&mut self, poll: &Poll, now: Duration) {
        let mut indexes = Vec::from_iter(poll.peers.iter().map(|(peer, _)| peer.progress));
        indexes.sort_unstable();
        // More than half of the peers have reached the lower median.
        let Some(&Some(index)) = indexes.get(indexes.len().saturating_sub(1) / 2) else {
            self.holding_since = None;
            return;
        };
        self.peers_were_well_at = Some(now);
        let progressing = poll.peers.iter().filter(|(peer, _)| peer.progress.is_some());
        let delay_of_peers = progressing.map(|(peer, _)| peer.delay).max().unwrap_or_default();
        self.tolerable_delay = HARMLESS_DELAY.max(delay_of_peers.saturating_mul(FACTOR));
        self.add_target(index, now);

        let is_holding = poll.is_holding && self.peak_delay > self.tolerable_delay;
        self.holding_since = is_holding.then(|| self.holding_since.unwrap_or(now));
        let has_lasted = |since: Duration| now >= since + BEHIND_FOR;
        let behind = self.behind.as_mut().filter(|behind| has_lasted(behind.since));
        let has_fallen_behind =
            behind.is_some_and(|behind| !std::mem::replace(&mut behind.is_confirmed, true));
        if (has_fallen_behind || self.holding_since.is_some_and(has_lasted)) && !poll.is_starting {
            self.unable.impose(UNABLE_SUSPENSION, now);
        }
    }

    fn add_target(&mut self, index: u64, now: Duration) {
        if index > self.targets.back().map_or(self.applied, |target| target.index) {
            // A command that took the peers a minute may take this node another one.
            let grace = GRACE.max(self.tolerable_delay).max(self.waited(now));
            self.targets.truncate(MAX_TARGETS - 1);
            self.targets.push_back(Target { index, deadline: now.saturating_add(grace) });
        }
    }

    fn compare_writes(&mut self, poll: &Poll, now: Duration) {
        let voters = poll.peers.iter().filter(|(_, votes)| *votes);
        let mut times = Vec::from_iter(voters.filter_map(|(peer, _)| peer.write_time));
        times.sort_unstable();
        // After a slow write, the verdict need not wait for the end of an even slower one.
        let current = poll.current_write.filter(|time| self.slow_writes.is_some() && *time >= WAITING);
        let writes = poll.writes.or(current.map(|fastest| Writes { count: 1, fastest }));
        // This is how fast the store would commit without this node.
        let (Some(&of_quorum), Some(writes)) = (times.get(poll.quorum - 1), writes) else { return };
        if writes.fastest <= of_quorum.saturating_mul(FACTOR).max(of_quorum.saturating_add(NOTICEABLE)) {
            self.slow_writes = None;
            return;
        }
        // The disk was already slow when the first of these writes started.
        let (since, count) = self.slow_writes.get_or_insert((now.saturating_sub(writes.fastest), 0));
        let weight = writes.fastest.as_secs().min(2) as u32 + 1;
        *count = count.saturating_add(writes.count.saturating_mul(weight));
        if *count >= SLOW_WRITES && now >= *since + SLOW_FOR {
            self.slow.impose(SLOW_SUSPENSION, now);
        }
    }

    fn waited(&self, now: Duration) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}
