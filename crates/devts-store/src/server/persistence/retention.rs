//! Decides how much of the Raft log stays in memory and on disk, and serves lagging followers from the disk.
//!
//! Every node retains the log after its [`horizon`], because any of them may be the leader when a follower
//! returns.

use super::horizon::{Horizon, HorizonNotice};
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::encoded::EncodedMachine;
use crate::storage::record::{DiskId, DurableState};
use crate::storage::retained::{RetainedFile, RetainedLog};
use crate::support::logging::warn_throttled;
use devts::toolkit::unblock_disk;
use futures_util::future::join_all;
use std::fmt::Display;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::retention";

/// The size to which the in-memory log is trimmed.
const IN_MEMORY: usize = 4 << 20;
/// The size of the journal at which a disk machine gets a checkpoint. A checkpoint contains the commands that
/// the machine has not synced. While those exceed `FEW_UNSYNCED`, the checkpoint waits for the next sync, or
/// until the journal reaches `LATE_CHECKPOINT`.
const CHECKPOINT: u64 = 16 << 20;
const LATE_CHECKPOINT: u64 = 24 << 20;
const FEW_UNSYNCED: usize = 1 << 20;
/// A checkpoint delays commits by several fsyncs, however small the state is. So for this long after one, the
/// journal of any store may grow to [`CHECKPOINT`]. That adds at most the commands of one rest to
/// the work of a restart.
const CHECKPOINT_REST: Duration = Duration::from_secs(1);
/// The maximum size of the entries in one file. It matches the largest group commit, so that the retained log
/// keeps up with the journal.
const MAX_FILE: usize = 8 << 20;
/// The number of files that are removed between two writes.
const MAX_REMOVALS: usize = 16;
/// How long a node retains nothing after its disk was full.
const SUSPENSION: Duration = Duration::from_secs(600);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// The bounds of the Raft log, in bytes.
pub(in crate::server) struct Limits {
    /// The minimum size of the journal for a checkpoint.
    journal: usize,
    /// Replaces `journal` during the rest after a checkpoint.
    journal_while_resting: usize,
    memory: usize,
    /// Replaces `memory` for entries that a follower or the retained log still needs.
    memory_if_needed: usize,
    /// `None` if a snapshot is no larger than the log in memory.
    disk: Option<u64>,
    /// Replaces `disk` for entries that a follower still needs, such as those written during its snapshot.
    disk_if_needed: u64,
}

impl Limits {
    /// Returns the limits for a state whose size is unknown, given the `LOG_BYTES` of its machine.
    pub(in crate::server) fn for_log_bytes(machine: &EncodedMachine, log_bytes: u64) -> Limits {
        let journal = if machine.commands_len() > FEW_UNSYNCED { LATE_CHECKPOINT } else { CHECKPOINT };
        let journal = log_bytes.min(journal) as usize;
        Limits {
            journal,
            journal_while_resting: journal,
            memory: log_bytes.min(IN_MEMORY as u64) as usize,
            memory_if_needed: 32 << 20,
            disk: Some(log_bytes),
            disk_if_needed: log_bytes.saturating_mul(16).max(8 << 30),
        }
    }

    /// Returns the limits for a state that is part of the map, and may grow to `max_bytes`.
    pub(in crate::server) fn for_state(machine: &EncodedMachine, max_bytes: usize) -> Limits {
        let snapshot_len = (machine.state_len() + machine.commands_len()) as u64;
        // A snapshot leaves the outcome of a follower's pending commands unknown, so even a small state
        // machine keeps more of its log for a follower that is connected.
        let grace = max_bytes / 4;
        Limits {
            journal: IN_MEMORY,
            journal_while_resting: CHECKPOINT as usize,
            memory: IN_MEMORY,
            memory_if_needed: grace,
            disk: (machine.state_len() > IN_MEMORY).then_some(snapshot_len),
            disk_if_needed: (4 * snapshot_len).max(grace as u64),
        }
    }

    /// Returns the size of the unretained entries at which a file is written.
    fn min_file(&self) -> usize {
        self.memory / 2
    }
}

#[derive(Debug)]
pub(in crate::server) struct Retention {
    log: RetainedLog,
    horizon: Horizon,
    /// Whether files are being written or removed.
    is_busy: bool,
    suspended_until: Option<Duration>,
    /// The end of the rest after the last checkpoint.
    rests_until: Duration,
}

impl Retention {
    /// `found` has the files of a disk that was reopened.
    pub(in crate::server) fn new(found: Option<RetainedLog>, replica: &Replica) -> Retention {
        let horizon = Horizon::new(replica, found.is_some());
        Retention {
            log: found.unwrap_or_default(),
            horizon,
            is_busy: false,
            suspended_until: None,
            rests_until: Duration::ZERO,
        }
    }

    pub(in crate::server) fn bytes(&self) -> u64 {
        self.log.bytes()
    }

    pub(in crate::server) fn last_index(&self) -> Option<u64> {
        self.log.last_index()
    }

    pub(in crate::server) fn on_checkpoint(&mut self, now: Duration) {
        self.rests_until = now + CHECKPOINT_REST;
        // Only a checkpoint ends a suspension, or the retained log could take the space for every checkpoint
        // before it is due.
        self.suspended_until.take_if(|until| now >= *until);
    }

    /// Returns the index after which the next file starts, or `None` if no log is to be retained.
    fn next_after(&self, limits: &Limits, replica: &Replica) -> Option<u64> {
        let last = self.log.last_index();
        // A follower may still be reading the files of a state that has shrunk.
        let is_wanted = limits.disk.is_some() || last.is_some() && replica.needed_after(|_| false).is_some();
        let after = last.unwrap_or(0).max(replica.log_start()).max(self.horizon.index());
        (is_wanted && self.suspended_until.is_none()).then_some(after)
    }

    pub(in crate::server) fn review_horizon(&mut self, replica: &Replica) {
        self.horizon.review(replica, self.log.first_index().unwrap_or(replica.log_start()));
    }

    /// Returns whether the horizon has moved.
    fn advance_horizon(&mut self, index: u64, replica: &mut Replica) -> bool {
        self.review_horizon(replica);
        let has_moved = self.horizon.advance(index);
        if has_moved {
            replica.recount_unretained(index.max(self.log.last_index().unwrap_or(0)));
        }
        has_moved
    }
}

impl Server {
    pub(crate) fn on_horizon_notice(&mut self, notice: HorizonNotice) {
        if let Some(member) =
            self.phase.member_mut().filter(|member| member.replica.store_id() == notice.store_id)
        {
            member.retention.advance_horizon(notice.index, &mut member.replica);
        }
    }
}

impl Member {
    pub(in crate::server) fn is_checkpoint_due(&self, limits: &Limits, cx: &Cx) -> bool {
        let exceeds = |limit| self.replica.needs_checkpoint(limit);
        let has_rested = || cx.now() >= self.retention.rests_until;
        let is_large = exceeds(limits.journal) && (exceeds(limits.journal_while_resting) || has_rested());
        self.needs_early_checkpoint() || (is_large && !self.writes_checkpoint)
    }

    /// Returns the state for a checkpoint that follows the write which has just begun.
    pub(in crate::server) fn begin_checkpoint(&mut self, limits: &Limits) -> DurableState {
        self.early_checkpoints.on_checkpoint_started(&self.replica);
        self.replica.checkpoint(self.retention.next_after(limits, &self.replica))
    }

    /// Trims the log in memory.
    pub(in crate::server) fn trim_log(&mut self, limits: &Limits, common: &Common) {
        let replica = &mut self.replica;
        let retained = self.retention.next_after(limits, replica);
        let is_connected = |disk| self.known.members.node(disk).is_some();
        let needed = match retained {
            None => replica.needed_after(is_connected),
            Some(_) if replica.bytes_in_memory() > 4 * limits.memory => retained,
            // In a burst of writes, the followers outside of the quorum are briefly behind by more than the
            // limit.
            Some(retained) => {
                let needed = replica.needed_after(|disk| is_connected(disk) && !replica.is_far_behind(disk));
                Some(needed.map_or(retained, |needed| needed.min(retained)))
            }
        };
        replica.trim_log(limits.memory, limits.memory_if_needed, needed);
        if !common.machine_type.is_none() {
            replica.drop_first_entry();
        }
    }

    /// Writes the next file of the retained log if one is due, and removes the files beyond its bounds.
    pub(in crate::server) fn retain_log(&mut self, common: &Common, cx: &Cx) {
        let limits = common.host.log_limits(common.machine_type, &self.replica);
        self.announce_horizon(&limits, cx);
        let retention = &mut self.retention;
        let replica = &mut self.replica;
        let after = retention.next_after(&limits, replica);
        if after.is_some() && after == retention.log.last_index() {
            let needed = replica.needed_after(|disk| self.known.members.node(disk).is_some());
            retention.log.trim(limits.disk.unwrap_or(0), needed.unwrap_or(u64::MAX));
            retention.log.trim(limits.disk_if_needed, u64::MAX);
        } else {
            retention.log.clear(); // the files are not wanted, or no longer reach the log in memory
        }
        if retention.is_busy {
            return;
        }
        let excerpt = after.and_then(|after| replica.take_unretained(after, limits.min_file(), MAX_FILE));
        let obsolete = retention.log.take_obsolete(MAX_REMOVALS);
        if excerpt.is_none() && obsolete.is_empty() {
            return;
        }
        retention.is_busy = true;
        let disk = common.directory.disk.clone();
        let me = self.known.me;
        let store_id = replica.store_id();
        // The journal holds the directory lock, so the directory is not reopened before the result is known.
        let lock = self.journal.clone();
        let written = unblock_disk(cx, move || {
            obsolete.iter().for_each(|file| file.remove(&*disk));
            (excerpt.map(|excerpt| RetainedFile::write(&*disk, me, store_id, &excerpt)), lock)
        });
        self.then(cx, written, |member, common, cx, (written, _lock)| {
            match written {
                Some(Ok(file)) => member.retention.log.push(file),
                Some(Err(error)) => member.give_up_retained_log(error, common, cx),
                None => {}
            }
            member.retention.is_busy = false;
            member.retain_log(common, cx);
            Ok(())
        });
    }

    /// Moves the horizon of a leader, and notifies its followers. That is due once half a file has
    /// accumulated, so the notice usually arrives before they would write one.
    fn announce_horizon(&mut self, limits: &Limits, cx: &Cx) {
        let is_due = limits.disk.is_some() && self.replica.unretained_bytes() >= limits.min_file() / 2;
        let Some(index) = is_due.then(|| self.replica.replicated_everywhere()).flatten() else { return };
        if index <= self.retention.horizon.index()
            || !self.retention.advance_horizon(index, &mut self.replica)
        {
            return;
        }
        let notice = HorizonNotice { store_id: self.replica.store_id(), index };
        let node = cx.handle();
        let peers: Vec<_> = self.known.members.nodes().collect();
        let notified = async move {
            let notify = |peer| node.request(peer, notice.clone()).timeout(NOTICE_TIMEOUT);
            join_all(peers.into_iter().map(notify)).await;
        };
        cx.then(notified, |_, _, ()| {});
    }

    /// Frees the disk space of the retained log, for data that the node cannot do without.
    pub(in crate::server) fn give_up_retained_log(&mut self, cause: impl Display, common: &Common, cx: &Cx) {
        self.retention.suspended_until = Some(cx.now() + SUSPENSION);
        if self.retention.log.bytes() == 0 && !self.retention.is_busy {
            return;
        }
        let text = format!(
            "cannot retain the Raft log for absent followers, so they will need a snapshot: {cause}. Check the \
             disk and its free space"
        );
        warn_throttled(cx, LOG_TARGET, "retain", text);
        self.retain_log(common, cx);
    }

    /// Sends the lagging followers their next entries, and starts the reads that they wait for.
    pub(in crate::server) fn serve_lagging_followers(&mut self, common: &Common, cx: &mut Cx) {
        let work = self.replica.catch_up(cx.now(), |index| self.retention.log.file_after(index));
        work.packets.into_iter().for_each(|(to, packet)| self.send(to, packet, cx));
        work.reads.into_iter().for_each(|(to, file)| self.read_retained(to, file, common, cx));
    }

    fn read_retained(&self, to: DiskId, file: RetainedFile, common: &Common, cx: &Cx) {
        let store_id = self.replica.store_id();
        let disk = common.directory.disk.clone();
        let read = unblock_disk(cx, move || file.read(&*disk, store_id));
        self.then(cx, read, move |member, common, cx, read| {
            if let Err(error) = &read {
                let path = common.directory.path.join(file.name());
                let follower = member.known.members.name(to);
                let text =
                    format!("cannot read `{}`, so {follower} gets a snapshot: {error}", path.display());
                warn_throttled(cx, LOG_TARGET, "read retained", text);
                member.retention.log.drop_through(file);
            }
            member.replica.on_retained_read(to, read.ok());
            member.advance(common, cx)
        });
    }
}
