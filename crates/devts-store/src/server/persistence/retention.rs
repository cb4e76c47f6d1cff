//! Decides how much of the Raft log stays in memory and on disk, and serves lagging followers from the disk.
//!
//! Every node retains the log after its [horizon](super::horizon), because any of them may be the leader when
//! a follower returns.

use super::Persistence;
use super::horizon::{Horizon, HorizonNotice};
use super::limits::Limits;
use crate::raft::members::Members;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::excerpt::Excerpt;
use crate::storage::record::DiskId;
use crate::storage::retained::{RetainedFile, RetainedLog};
use crate::support::logging::warn_throttled;
use devts::toolkit::unblock_disk;
use futures_util::future::join_all;
use std::fmt::Display;
use std::time::Duration;

/// The maximum size of the entries in one file. It matches the largest group commit, so that the retained log
/// keeps up with the journal.
const MAX_FILE: usize = 8 << 20;
/// The number of files that are removed between two writes.
const MAX_REMOVALS: usize = 16;
/// How long a node retains nothing after its disk was full.
const SUSPENSION: Duration = Duration::from_secs(600);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Retention {
    log: RetainedLog,
    horizon: Horizon,
    /// Whether files are being written or removed.
    is_busy: bool,
    suspended_until: Option<Duration>,
}

impl Retention {
    /// `found` has the files of a disk that was reopened.
    pub(super) fn new(found: Option<RetainedLog>, replica: &Replica) -> Retention {
        let horizon = Horizon::new(replica, found.is_some());
        Retention { log: found.unwrap_or_default(), horizon, is_busy: false, suspended_until: None }
    }

    /// Only a checkpoint ends a suspension, or the retained log could take the space for every checkpoint
    /// before it is due.
    pub(super) fn on_checkpoint(&mut self, now: Duration) {
        self.suspended_until.take_if(|until| now >= *until);
    }

    /// Returns the index after which the next file starts, or `None` if no log is to be retained.
    pub(super) fn next_after(&self, limits: &Limits, replica: &Replica) -> Option<u64> {
        let last = self.log.last_index();
        // A follower may still be reading the files of a state that has shrunk.
        let is_wanted = limits.disk.is_some() || last.is_some() && replica.needed_after(|_| false).is_some();
        let after = last.unwrap_or(0).max(replica.log_start()).max(self.horizon.index());
        (is_wanted && self.suspended_until.is_none()).then_some(after)
    }

    fn review_horizon(&mut self, replica: &Replica) {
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

    /// Trims the files to their bounds, and returns the work for the disk unless earlier work is running.
    fn take_work(&mut self, limits: &Limits, replica: &mut Replica, members: &Members) -> Option<FileWork> {
        let after = self.next_after(limits, replica);
        if after.is_some() && after == self.log.last_index() {
            let needed = replica.needed_after(|disk| members.node(disk).is_some());
            self.log.trim(limits.disk.unwrap_or(0), needed.unwrap_or(u64::MAX));
            self.log.trim(limits.disk_if_needed, u64::MAX);
        } else {
            self.log.clear(); // the files are not wanted, or no longer reach the log in memory
        }
        if self.is_busy {
            return None;
        }
        let excerpt = after.and_then(|after| replica.take_unretained(after, limits.min_file(), MAX_FILE));
        let obsolete = self.log.take_obsolete(MAX_REMOVALS);
        self.is_busy = excerpt.is_some() || !obsolete.is_empty();
        self.is_busy.then_some(FileWork { excerpt, obsolete })
    }
}

/// The entries for the next file of the retained log, and the files to remove.
struct FileWork {
    excerpt: Option<Excerpt>,
    obsolete: Vec<RetainedFile>,
}

impl Persistence {
    pub(in crate::server) fn retained_bytes(&self) -> u64 {
        self.retention.log.bytes()
    }

    pub(in crate::server) fn last_retained_index(&self) -> Option<u64> {
        self.retention.log.last_index()
    }

    /// Notices the disks that have left the configuration, for which the log is still retained.
    pub(in crate::server) fn review_horizon(&mut self, replica: &Replica) {
        self.retention.review_horizon(replica);
    }
}

impl Server {
    pub(crate) fn on_horizon_notice(&mut self, notice: HorizonNotice) {
        if let Some(member) =
            self.phase.member_mut().filter(|member| member.replica.store_id() == notice.store_id)
        {
            member.persistence.retention.advance_horizon(notice.index, &mut member.replica);
        }
    }
}

impl Member {
    /// Trims the log in memory.
    pub(in crate::server) fn trim_log(&mut self, limits: &Limits, common: &Common) {
        let replica = &mut self.replica;
        let retained = self.persistence.retention.next_after(limits, replica);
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
        let work = self.persistence.retention.take_work(&limits, &mut self.replica, &self.known.members);
        let Some(FileWork { excerpt, obsolete }) = work else { return };
        let disk = common.directory.disk.clone();
        let me = self.known.me;
        let store_id = self.replica.store_id();
        // The journal holds the directory lock, so the directory is not reopened before the result is known.
        let lock = self.persistence.journal.clone();
        let written = unblock_disk(cx, move || {
            obsolete.iter().for_each(|file| file.remove(&*disk));
            (excerpt.map(|excerpt| RetainedFile::write(&*disk, me, store_id, &excerpt)), lock)
        });
        self.then(cx, written, |member, common, cx, (written, _lock)| {
            match written {
                Some(Ok(file)) => member.persistence.retention.log.push(file),
                Some(Err(error)) => member.give_up_retained_log(error, common, cx),
                None => {}
            }
            member.persistence.retention.is_busy = false;
            member.retain_log(common, cx);
            Ok(())
        });
    }

    /// Moves the horizon of a leader, and notifies its followers. That is due once half a file has
    /// accumulated, so the notice usually arrives before they would write one.
    fn announce_horizon(&mut self, limits: &Limits, cx: &Cx) {
        let is_due = limits.disk.is_some() && self.replica.unretained_bytes() >= limits.min_file() / 2;
        let Some(index) = is_due.then(|| self.replica.replicated_everywhere()).flatten() else { return };
        if index <= self.persistence.retention.horizon.index()
            || !self.persistence.retention.advance_horizon(index, &mut self.replica)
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
        self.persistence.retention.suspended_until = Some(cx.now() + SUSPENSION);
        if self.persistence.retention.log.bytes() == 0 && !self.persistence.retention.is_busy {
            return;
        }
        let text = format!(
            "cannot retain the Raft log for absent followers, so they will need a snapshot: {cause}. Check the \
             disk and its free space"
        );
        warn_throttled(cx, "retain", text);
        self.retain_log(common, cx);
    }

    /// Sends the lagging followers their next entries, and starts the reads that they wait for.
    pub(in crate::server) fn serve_lagging_followers(&mut self, common: &Common, cx: &mut Cx) {
        let work = self.replica.catch_up(cx.now(), |index| self.persistence.retention.log.file_after(index));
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
                warn_throttled(cx, "read retained", text);
                member.persistence.retention.log.drop_through(file);
            }
            member.replica.on_retained_read(to, read.ok());
            member.advance(common, cx)
        });
    }
}
