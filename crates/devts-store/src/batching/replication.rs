//! `Replication`: when a leader writes and sends its new entries, and when each follower learns of a commit.
//!
//! Entries leave in batches, whether they are commands, ticks or writes to the map. A follower hears of a
//! batch at once if it has callers, or was needed for the last commit. In a busy store, any other one hears
//! from the leader only once per [`LAG`], which saves it most of its fsyncs and messages.

use super::batcher::{Backlog, Batcher, Due, ENOUGH_BYTES, QUICK};
use crate::raft::message::{Body, Notice};
use crate::raft::replica::{Packets, Replica};
use crate::storage::record::DiskId;
use devts_proto::sorted::SortedMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The interval between the appends for a follower that can wait, and between its notices.
const LAG: Duration = Duration::from_millis(3);
/// How much longer its append waits for a batch to leave with. The followers then race for that batch, so
/// the quickest one is needed for the next commits.
const GRACE: Duration = Duration::from_millis(1);
/// A follower counts as having callers for this long after a call.
const ACTIVE: Duration = Duration::from_millis(100);

/// Which notices a follower gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Notices {
    /// It has not reported that it knows them, and so learns of commits from heartbeats.
    #[default]
    Nothing,
    Commits,
    /// Also what is durable on the leader, while it waits for that.
    Early,
}

impl Notices {
    /// An early notice saves a write one round trip, but all reads then wait for the follower's fsync.
    pub(crate) fn for_follower(write_time: Duration, round_trip: Duration) -> Notices {
        if write_time <= round_trip.max(QUICK) { Notices::Early } else { Notices::Commits }
    }
}

/// What to send now.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) packets: Packets,
    pub(crate) notices: Vec<(DiskId, Notice)>,
}

#[derive(Debug, Default)]
struct Follower {
    notices: Notices,
    active_until: Duration,
    was_needed: bool,
    /// The entries that its callers wait for, and that it cannot commit with what it has been sent.
    awaited: Option<RangeInclusive<u64>>,
    /// The highest commit index that it has been sent.
    sent_commit: u64,
    /// From when on it gets the next append, and the next notice, if it can wait.
    next_append: Duration,
    next_notice: Duration,
}

impl Follower {
    fn can_wait(&self, now: Duration) -> bool {
        !self.was_needed && now >= self.active_until
    }

    fn awaits(&self, index: u64) -> bool {
        self.awaited.as_ref().is_some_and(|awaited| *awaited.start() <= index)
    }

    /// Records that it has been sent this commit index, and can commit up to `index`.
    fn on_sent(&mut self, committed: u64, index: u64, now: Duration) {
        if committed > self.sent_commit {
            self.sent_commit = committed;
            self.next_notice = now + LAG;
        }
        let rest = |awaited: RangeInclusive<u64>| (index + 1).max(*awaited.start())..=*awaited.end();
        self.awaited = self.awaited.take().map(rest).filter(|rest| !rest.is_empty());
    }
}

#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// Its deliveries are the writes to the journal.
    pub(crate) batcher: Batcher,
    /// The term for which the fields below are valid.
    term: u64,
    committed: u64,
    /// The last index and the start of the batch whose commit is being timed.
    timed: Option<(u64, Duration)>,
    followers: SortedMap<DiskId, Follower>,
}

impl Replication {
    /// Returns the best recent time of a write to this node's journal.
    pub(crate) fn write_time(&self) -> Duration {
        self.batcher.delivery_time()
    }

    /// Returns whether new entries leave within a few milliseconds.
    pub(crate) fn is_quick(&self) -> bool {
        self.batcher.are_commits_quick()
    }

    pub(crate) fn set_notices(&mut self, follower: DiskId, notices: Notices) {
        self.followers.entry(follower).or_default().notices = notices;
    }

    pub(crate) fn takes_notices(&self, follower: DiskId) -> bool {
        self.followers.get(&follower).is_some_and(|follower| follower.notices != Notices::Nothing)
    }

    pub(crate) fn retain_followers(&mut self, is_relevant: impl Fn(&DiskId) -> bool) {
        self.followers.retain(|disk, _| is_relevant(disk));
    }

    /// Records that callers on a follower wait for it to apply these entries.
    pub(crate) fn on_call(&mut self, follower: DiskId, entries: RangeInclusive<u64>, now: Duration) {
        let follower = self.followers.entry(follower).or_default();
        follower.active_until = now + ACTIVE;
        if *entries.end() > follower.sent_commit {
            let earlier = follower.awaited.as_ref().unwrap_or(&entries);
            follower.awaited =
                Some(*entries.start().min(earlier.start())..=*entries.end().max(earlier.end()));
        }
    }

    /// Follows the term and the commit index. Call it after each input of the replica.
    pub(crate) fn observe(&mut self, replica: &Replica, now: Duration) {
        if std::mem::replace(&mut self.term, replica.term()) != replica.term() {
            self.timed = None;
            for follower in self.followers.values_mut() {
                *follower = Follower { notices: follower.notices, ..Follower::default() };
            }
        }
        let committed = replica.durable_commit();
        if std::mem::replace(&mut self.committed, committed) == committed || !replica.is_leader() {
            return;
        }
        if let Some((_, started)) = self.timed.take_if(|(index, _)| *index <= committed) {
            self.batcher.on_committed(now - started, now);
        }
        let is_active = |disk| self.followers.get(&disk).is_some_and(|follower| now < follower.active_until);
        let has_entry = |disk| replica.matched(disk) >= committed;
        let needs_others =
            !replica.is_quorum(|disk| disk == replica.me() || is_active(disk) && has_entry(disk));
        for disk in replica.peers() {
            let was_needed = needs_others && has_entry(disk) && replica.is_voter(disk);
            self.followers.entry(disk).or_default().was_needed = was_needed;
        }
    }

    /// Returns when the leader's unsent entries leave, or the next ones if it has none.
    pub(crate) fn next_batch(&mut self, replica: &Replica, now: Duration) -> Due {
        let is_delivering = replica.is_writing();
        // Entries that have left during the last write need the next one, and so does an overdue follower.
        let is_overdue = |deadline| now >= deadline;
        if !is_delivering
            && (replica.has_sent_unwritten_entries() || self.next_append(replica).is_some_and(is_overdue))
        {
            return Due::Now;
        }
        let (calls, bytes) = replica.unsent();
        self.batcher.due(Backlog { calls, bytes, is_delivering, is_committing: replica.is_committing() }, now)
    }

    /// Takes the packets and the notices that are due. Unless `has_batch`, unsent entries hold back all
    /// packets.
    pub(crate) fn take(&mut self, replica: &mut Replica, has_batch: bool, now: Duration) -> Outgoing {
        if !replica.is_leader() {
            return Outgoing { packets: replica.take_packets(|_| true), notices: Vec::new() };
        }
        let may_send = has_batch || !replica.has_unsent_entries();
        let mut packets = if may_send { self.take_packets(replica, now) } else { Packets::new() };
        let (notices, needs_heartbeat) = self.take_notices(replica, now);
        if needs_heartbeat {
            replica.broadcast_commit();
            packets.extend(if may_send { self.take_packets(replica, now) } else { Packets::new() });
        }
        Outgoing { packets, notices }
    }

    fn take_packets(&mut self, replica: &mut Replica, now: Duration) -> Packets {
        if !replica.has_packets() && !replica.has_unsent_entries() {
            return Packets::new();
        }
        let grace = if replica.has_unsent_entries() { Duration::ZERO } else { GRACE };
        if replica.has_unsent_entries() {
            self.batcher.on_started(now);
            self.timed.get_or_insert((replica.last().index, now));
        }
        // Until the first commit of a term, it is unknown who is needed. Several large batches at once could
        // overflow the link.
        let may_hold = self.is_quick() && replica.is_ready() && replica.unsent().1 < ENOUGH_BYTES;
        let waits = |follower: &Follower| follower.can_wait(now) && now < follower.next_append + grace;
        let packets = replica.take_packets(|to| !may_hold || !self.followers.get(&to).is_some_and(waits));
        for (to, packet) in packets.iter().filter(|(_, packet)| packet.term == self.term) {
            if let Body::AppendEntries { commit, entries, .. } = &packet.body {
                let follower = self.followers.entry(*to).or_default();
                follower.on_sent(*commit, *commit, now);
                if !entries.is_empty() {
                    follower.next_append = now + LAG;
                }
            }
        }
        packets
    }

    /// Returns the due notices, and whether a follower that knows none needs a heartbeat instead.
    fn take_notices(&mut self, replica: &mut Replica, now: Duration) -> (Vec<(DiskId, Notice)>, bool) {
        let committed = self.committed;
        let mut notices = Vec::new();
        let mut needs_heartbeat = false;
        for (disk, follower) in self.followers.iter_mut() {
            let is_early = follower.notices == Notices::Early
                && replica.announceable_to(*disk).is_some_and(|durable| follower.awaits(durable));
            let is_due = follower.awaits(committed) || now >= follower.next_notice;
            if !is_early && !(is_due && is_missing_commit(*disk, follower, replica)) {
                continue;
            }
            let Some(notice) = replica.notice_for(*disk, is_early) else { continue };
            follower.on_sent(committed, notice.durable.unwrap_or(committed), now);
            match follower.notices {
                Notices::Nothing => needs_heartbeat = true,
                Notices::Commits | Notices::Early => notices.push((*disk, notice)),
            }
        }
        (notices, needs_heartbeat)
    }

    /// Returns when a follower that has waited is due to get its append or its notice.
    pub(crate) fn deadline(&self, replica: &Replica) -> Option<Duration> {
        if !replica.is_leader() {
            return None;
        }
        let lacking =
            self.followers.iter().filter(|(disk, follower)| is_missing_commit(**disk, follower, replica));
        lacking.map(|(_, follower)| follower.next_notice).chain(self.next_append(replica)).min()
    }

    fn next_append(&self, replica: &Replica) -> Option<Duration> {
        let behind = self.followers.iter().filter(|(disk, _)| replica.has_held_append(**disk));
        behind.map(|(_, follower)| follower.next_append + GRACE).min()
    }
}

/// A held append carries the commit index, and a follower that has never responded may be down.
fn is_missing_commit(disk: DiskId, follower: &Follower, replica: &Replica) -> bool {
    follower.sent_commit < replica.durable_commit()
        && !replica.has_held_append(disk)
        && replica.matched(disk) > 0
}

#[cfg(test)]
mod tests;
