//! Catches up the followers that have missed many entries, or entries which are no longer in memory.
//!
//! Such a follower is *lagging* until it has nearly all applied entries. It gets ordinary appends, first
//! from the retained log and then from memory, or a snapshot if its next entry is in neither. Broadcasts
//! reach it without their entries, which it could only reject.
//!
//! Large batches and read-ahead let the follower gain on a busy leader.

use super::pace::Pace;
use super::{MAX_BURST, Packets, Replica, Round};
use crate::raft::convert::{from_core, to_core};
use crate::raft::message::{Body, Packet};
use crate::storage::excerpt::Excerpt;
use crate::storage::record::{DiskId, Position};
use noraft::{LogIndex, LogPosition};
use std::time::Duration;

/// A follower that is silent for this long no longer holds the log. It is enough for a restart.
const SILENCE: Duration = Duration::from_secs(60);
/// A follower that has missed more bytes of applied entries is lagging. Broadcasts resume only within this
/// bound, because behind a large batch they could overflow the link, and open the next gap.
const MAX_GAP: usize = 256 << 10;

/// What the caller has to do for the lagging followers. `F` identifies a part of the retained log.
pub(crate) struct CatchUp<F> {
    /// The packets to send immediately.
    pub(crate) packets: Packets,
    /// The parts to read and pass to [`Replica::on_retained_read`].
    pub(crate) reads: Vec<(DiskId, F)>,
}

/// The leader's state for one lagging follower.
#[derive(Debug, Default)]
pub(super) struct Lagging {
    /// The end of the follower's log and the round, as of its latest response.
    pub(super) last: Position,
    echoed: Round,
    /// Whether a response or a read has arrived since the last step.
    has_input: bool,
    stepped_at: Duration,
    /// The next entries, including those in flight. It holds at most two batches and one file.
    buffer: Excerpt,
    is_reading: bool,
    pace: Pace,
}

impl Lagging {
    fn on_response(&mut self, round: Round, last: Position) {
        if last != self.last {
            self.pace.accepted(self.buffer.skip_to(last).unwrap_or(0));
        }
        self.last = last;
        self.echoed = round;
        self.has_input = true;
    }

    /// Returns the contents of the next append. The buffer must continue the follower's last index.
    fn next_batch(&mut self, budget: usize) -> Excerpt {
        if self.buffer.skip_to(self.last).is_some() {
            return self.buffer.first(budget);
        }
        // The follower's log ends with entries that were never committed. An empty append makes it drop them
        // from that position on. It cannot have any entry of a later term than its last one.
        let conflict =
            self.buffer.positions().find(|at| at.term > self.last.term || at.index == self.last.index);
        Excerpt { after: conflict.expect("the buffer has the follower's last index"), entries: Vec::new() }
    }
}

impl Replica {
    /// Handles a response to this leader, if it is from a lagging follower or reveals one.
    pub(super) fn track_lagging(&mut self, from: DiskId, round: Round, last: Position) {
        let is_delayed = last.index < self.matched(from)
            && self.acknowledged.get(&from).is_some_and(|acknowledged| round.number <= *acknowledged);
        // The log may have been trimmed past entries that are still on their way to the follower.
        let is_in_flight = self.broadcasts.is_in_flight(last, round)
            || self.catch_up_rounds.get(&from).is_some_and(|sent| round < *sent);
        let is_behind = !is_in_flight && (last.index < self.log_start() || self.is_large_gap(last.index));
        if !is_delayed && (is_behind || self.lagging.contains_key(&from)) {
            self.lagging
                .entry(from)
                .or_insert_with(|| Lagging { last, ..Lagging::default() })
                .on_response(round, last);
        }
    }

    /// Returns whether the applied entries after `index` exceed [`MAX_GAP`].
    fn is_large_gap(&self, index: u64) -> bool {
        let applied = self.proposals.lens().rev().skip_while(|(at, _)| *at > self.applied);
        let mut bytes = 0;
        index < self.applied
            && applied.take_while(|(at, _)| *at > index).any(|(_, len)| {
                bytes += len;
                bytes > MAX_GAP
            })
    }

    /// Advances the lagging followers. Call it after every input, before the output is taken. `find` returns
    /// the part of the retained log that has the entry after an index.
    pub(crate) fn catch_up<F>(&mut self, now: Duration, find: impl Fn(u64) -> Option<F>) -> CatchUp<F> {
        let mut work = CatchUp { packets: Vec::new(), reads: Vec::new() };
        if self.lagging.is_empty() {
            return work;
        }
        if self.lagging.values().any(|follower| follower.has_input) {
            self.drain(); // a pending broadcast would repeat the entries that `resume_broadcasts` sends
        }
        for (to, mut follower) in std::mem::take(&mut self.lagging) {
            let is_follower = self.raft.follower_match_index(noraft::NodeId::new(to)).is_some();
            if !is_follower || follower.echoed.term != self.term() {
                continue;
            }
            if std::mem::take(&mut follower.has_input) {
                follower.stepped_at = now;
                if let Some(end) = self.step(to, &mut follower, &find, &mut work) {
                    self.resume_broadcasts(to, end);
                    continue;
                }
            }
            if now < follower.stepped_at + SILENCE {
                self.lagging.insert(to, follower);
            }
        }
        work
    }

    /// Sends the next batch if it is due. Once the follower is no longer lagging, returns the position at
    /// which its log will end.
    fn step<F>(
        &mut self,
        to: DiskId,
        follower: &mut Lagging,
        find: impl Fn(u64) -> Option<F>,
        work: &mut CatchUp<F>,
    ) -> Option<Position> {
        if follower.last.index >= self.applied {
            return Some(follower.last);
        }
        let budget = follower.pace.budget(follower.echoed.number, follower.stepped_at)?;
        if !follower.buffer.continues(follower.last.index) {
            follower.buffer = Excerpt { after: follower.last, entries: Vec::new() };
        }
        work.reads.extend(self.fill_buffer(follower, find).map(|part| (to, part)));
        if follower.buffer.entries.is_empty() && !follower.is_reading {
            self.pending.snapshots.insert(to);
        }
        if !follower.buffer.continues(follower.last.index) {
            return None;
        }
        let batch = follower.next_batch(budget);
        let end =
            batch.positions().last().filter(|end| end.index >= self.applied && batch.bytes() <= MAX_GAP);
        self.round += 1;
        follower.pace.sent(self.round, batch.bytes());
        work.packets.push((to, self.append_excerpt(batch)));
        end
    }

    /// Extends the buffer from memory, or returns the part of the retained log to extend it with.
    fn fill_buffer<F>(&self, follower: &mut Lagging, find: impl Fn(u64) -> Option<F>) -> Option<F> {
        let end = follower.buffer.last_index();
        // Only a snapshot tells a follower with an empty log the initial state.
        if end == 0 || follower.is_reading || follower.buffer.bytes() >= 2 * MAX_BURST {
            return None;
        }
        if end < self.log_start() {
            return find(end).inspect(|_| follower.is_reading = true);
        }
        follower.buffer.continue_with(self.applied_after(end, MAX_BURST)?);
        None
    }

    /// Completes a read that [`catch_up`](Replica::catch_up) has requested. After a failed read, `find` must
    /// not return the same part again.
    pub(crate) fn on_retained_read(&mut self, to: DiskId, excerpt: Option<Excerpt>) {
        let Some(follower) = self.lagging.get_mut(&to) else { return };
        follower.is_reading = false;
        follower.has_input = true;
        if let Some(excerpt) = excerpt {
            follower.buffer.continue_with(excerpt);
        }
    }

    /// Sends the rest of the log, so that the next broadcast continues it. These entries must not overtake
    /// earlier broadcasts, so they take the ordinary way through the output.
    fn resume_broadcasts(&mut self, to: DiskId, after: Position) {
        let Some(rest) = self.raft.log().entries().since(to_core(after)) else { return };
        self.round += 1;
        self.catch_up_rounds.insert(to, Round { term: self.term(), number: self.round });
        let entries = self.entries(&rest, MAX_BURST);
        let body = Body::AppendEntries { after, entries, commit: self.durable_commit(), round: self.round };
        self.pending.push(to, self.packet_with(body));
    }

    fn append_excerpt(&self, Excerpt { after, entries }: Excerpt) -> Packet {
        self.packet_with(Body::AppendEntries { after, entries, commit: self.applied, round: self.round })
    }

    /// Returns up to `budget` bytes of the applied entries after `index`, if memory has any.
    pub(super) fn applied_after(&self, index: u64, budget: usize) -> Option<Excerpt> {
        let count = self.applied.checked_sub(index).filter(|count| *count > 0)?;
        let log = self.raft.log().entries();
        let after = LogPosition::new(log.get_term(LogIndex::new(index))?, LogIndex::new(index));
        let mut list = log.since(after)?;
        list.truncate(count as usize);
        Some(Excerpt { after: from_core(after), entries: self.entries(&list, budget) })
    }
}
