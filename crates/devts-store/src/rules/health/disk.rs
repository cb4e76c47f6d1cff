//! Whether the disk of a replica is much slower than those of a quorum.
//!
//! This needs a measurement of its own, because a leader whose writes take 50 ms delays every commit without
//! having a lag. Noise delays only some writes, so the disk is slow only if all of them are.

use super::{FACTOR, Poll};
use devts::__private::health::{HANGS_AFTER, HARMLESS_LAG, UNWELL_AFTER};
use std::time::Duration;

/// By how much a write must be slower too, so that a caller would notice.
const NOTICEABLE: Duration = Duration::from_millis(15);
/// How many writes in a row must have been slow. A write of several seconds counts as up to three.
const SLOW_WRITES: u32 = 5;
/// A larger write is judged by its time for this many bytes. Each node forms its own group commits, and near
/// the limit of equal disks, those of one node can be many times larger.
const COMPARED_BYTES: usize = 256 << 10;

/// Writes in a row that have all been slow.
#[derive(Clone, Copy, Debug)]
struct Streak {
    since: Duration,
    until: Duration,
    count: u32,
}

#[derive(Debug, Default)]
pub(super) struct Disk {
    average: Option<Duration>,
    /// The times of the latest writes, oldest first. With more of them, disks that become slow together would
    /// each look slower than the others for long enough to hand over.
    latest: [Duration; 2],
    /// How fast the store would commit without this replica.
    of_quorum: Option<Duration>,
    streak: Option<Streak>,
}

impl Disk {
    /// A busy processor lifts the average, which would hide a slow disk of a peer. The fastest write alone
    /// may be a small one among large ones, which would make a healthy peer look slow.
    pub(super) fn write_time(&self) -> Option<Duration> {
        let average = self.average?;
        Some(self.latest.into_iter().fold(average, Duration::min).max(average / 2))
    }

    pub(super) fn may_be_slow(&self) -> bool {
        self.latest.last().is_some_and(|time| *time > NOTICEABLE)
    }

    /// `write` is the time of the write in progress. After slow ones, its end need not be awaited.
    pub(super) fn is_slow(&self, write: Duration, now: Duration) -> bool {
        let Some(mut streak) = self.streak else { return false };
        if write >= HARMLESS_LAG && self.is_much_slower(write) == Some(true) {
            streak.add(write, now);
        }
        // Without writes, a disk that has recovered could not show it.
        let is_recent = now < streak.until + HANGS_AFTER;
        streak.count >= SLOW_WRITES && streak.until >= streak.since + UNWELL_AFTER && is_recent
    }

    fn is_much_slower(&self, time: Duration) -> Option<bool> {
        let of_quorum = self.of_quorum?;
        Some(time > of_quorum.saturating_mul(FACTOR).max(of_quorum.saturating_add(NOTICEABLE)))
    }

    pub(super) fn on_write(&mut self, time: Duration, bytes: usize, now: Duration) {
        let time = time / bytes.div_ceil(COMPARED_BYTES).max(1) as u32;
        match self.average {
            Some(_) => self.latest.rotate_left(1),
            None => self.latest.fill(time),
        }
        self.latest[self.latest.len() - 1] = time;
        self.average = Some(self.average.map_or(time, |average| (average * 3 + time) / 4));
        match self.is_much_slower(time) {
            Some(true) => {
                let first = Streak { since: now.saturating_sub(time), until: now, count: 0 };
                self.streak.get_or_insert(first).add(time, now);
            }
            Some(false) => self.streak = None,
            None => {}
        }
    }

    pub(super) fn on_poll(&mut self, poll: &Poll) {
        let voters = poll.peers.iter().filter(|peer| peer.votes);
        let mut times = Vec::from_iter(voters.filter_map(|voter| voter.measurements.write_time));
        times.sort_unstable();
        self.of_quorum = times.get(poll.quorum - 1).copied();
    }
}

impl Streak {
    fn add(&mut self, time: Duration, now: Duration) {
        self.until = now;
        self.count = self.count.saturating_add(time.as_secs().min(2) as u32 + 1);
    }
}
