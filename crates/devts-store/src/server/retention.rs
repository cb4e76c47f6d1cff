//! Decides how much of the Raft log stays in memory and on disk, and serves lagging followers from the disk.
//!
//! Every node retains log, because any of them may be the leader when a follower returns.

use super::Server;
use super::context::Cx;
use crate::machine::erased::MachineType;
use crate::raft::replica::Replica;
use crate::storage::record::{DiskId, DurableState};
use crate::storage::retained::{RetainedFile, RetainedLog};
use crate::support::logging::warn_throttled;
use devts::toolkit::unblock_disk;
use std::fmt::Display;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::retention";

/// The size to which the in-memory log is trimmed.
const IN_MEMORY: usize = 4 << 20;
/// The maximum size of the entries in one file. It matches the largest group commit, so that the retained log
/// keeps up with the journal.
const MAX_FILE: usize = 8 << 20;
/// The number of files that are removed between two writes.
const MAX_REMOVALS: usize = 16;
/// How long a node retains nothing after its disk was full.
const SUSPENSION: Duration = Duration::from_secs(600);

/// The bounds of the Raft log, in bytes.
struct Limits {
    /// The minimum size of the journal for a checkpoint.
    journal: usize,
    memory: usize,
    /// Replaces `memory` for entries that a follower or the retained log still needs.
    memory_if_needed: usize,
    /// `None` if a snapshot is no larger than the log in memory.
    disk: Option<u64>,
    /// Replaces `disk` for entries that a follower still needs, such as those written during its snapshot.
    disk_if_needed: u64,
}

impl Limits {
    fn of(machine_type: &MachineType, replica: &Replica) -> Limits {
        if let Some(log_bytes) = machine_type.log_bytes {
            return Limits {
                journal: log_bytes.min(16 << 20) as usize,
                memory: log_bytes.min(IN_MEMORY as u64) as usize,
                memory_if_needed: 32 << 20,
                disk: Some(log_bytes),
                disk_if_needed: log_bytes.saturating_mul(16).max(8 << 30),
            };
        }
        let machine = &replica.map().machine;
        let snapshot_len = (machine.state_len() + machine.commands_len()) as u64;
        // A snapshot leaves the outcome of a follower's pending commands unknown, so even a small state
        // machine keeps more of its log for a follower that is connected.
        let grace = machine_type.max_bytes / 4;
        Limits {
            journal: IN_MEMORY,
            memory: IN_MEMORY,
            memory_if_needed: grace,
            disk: (machine.state_len() > IN_MEMORY).then_some(snapshot_len),
            disk_if_needed: (4 * snapshot_len).max(grace as u64),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Retention {
    pub(super) log: RetainedLog,
    /// Whether files are being written or removed.
    is_busy: bool,
    suspended_until: Option<Duration>,
}

impl Retention {
    /// Ends a suspension that has expired. Only a checkpoint does so, or the retained log could take the
    /// space for every checkpoint before it is due.
    pub(super) fn on_checkpoint(&mut self, now: Duration) {
        self.suspended_until.take_if(|until| now >= *until);
    }

    /// Returns the index after which the next file starts, or `None` if no log is to be retained.
    fn next_after(&self, limits: &Limits, replica: &Replica) -> Option<u64> {
        let last = self.log.last_index();
        // A follower may still be reading the files of a state that has shrunk.
        let is_wanted = limits.disk.is_some() || last.is_some() && replica.needed_after(|_| false).is_some();
        (is_wanted && self.suspended_until.is_none()).then(|| last.unwrap_or(0).max(replica.log_start()))
    }
}

impl Server {
    /// Trims the in-memory log, and returns the state for a checkpoint if one is due. The replica's output
    /// must just have been taken.
    pub(super) fn compact_log(&mut self) -> Option<DurableState> {
        let replica = self.replica.as_mut()?;
        let limits = Limits::of(&self.machine_type, replica);
        let retained = self.retention.next_after(&limits, replica);
        let is_due = !self.writes_checkpoint && replica.needs_checkpoint(limits.journal);
        let state = is_due.then(|| replica.checkpoint(retained));
        let is_connected = |disk| self.members.node(disk).is_some();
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
        if !self.machine_type.is_none() {
            replica.drop_first_entry();
        }
        state
    }

    /// Writes the next file of the retained log if one is due, and removes the files beyond its bounds.
    pub(super) fn retain_log(&mut self, cx: &mut Cx) {
        let retention = &mut self.retention;
        let Some((replica, journal)) = self.replica.as_mut().zip(self.journal.get()) else { return };
        let limits = Limits::of(&self.machine_type, replica);
        let after = retention.next_after(&limits, replica);
        if after.is_some() && after == retention.log.last_index() {
            let needed = replica.needed_after(|disk| self.members.node(disk).is_some());
            retention.log.trim(limits.disk.unwrap_or(0), needed.unwrap_or(u64::MAX));
            retention.log.trim(limits.disk_if_needed, u64::MAX);
        } else {
            retention.log.clear(); // no log is wanted, or the files no longer reach the log in memory
        }
        if retention.is_busy {
            return;
        }
        let excerpt = after.and_then(|after| replica.take_unretained(after, limits.memory / 2, MAX_FILE));
        let obsolete = retention.log.take_obsolete(MAX_REMOVALS);
        if excerpt.is_none() && obsolete.is_empty() {
            return;
        }
        retention.is_busy = true;
        let disk = self.disk.clone();
        let me = self.me;
        let store_id = replica.store_id();
        // The journal holds the directory lock, so the directory is not reopened before the result is known.
        let lock = journal.clone();
        let written = unblock_disk(cx, move || {
            obsolete.iter().for_each(|file| file.remove(&*disk));
            (excerpt.map(|excerpt| RetainedFile::write(&*disk, me, store_id, &excerpt)), lock)
        });
        cx.then(written, |server, cx, (written, _lock)| {
            match written {
                Some(Ok(file)) => server.retention.log.push(file),
                Some(Err(error)) => server.give_up_retained_log(error, cx),
                None => {}
            }
            server.retention.is_busy = false;
            server.retain_log(cx);
        });
    }

    /// Frees the disk space of the retained log, for data that the node cannot do without.
    pub(crate) fn give_up_retained_log(&mut self, cause: impl Display, cx: &mut Cx) {
        if self.retention.log.bytes() == 0 && !self.retention.is_busy {
            return;
        }
        let text = format!(
            "cannot retain the Raft log for absent followers, so they will need a snapshot: {cause}. Check the \
             disk and its free space"
        );
        warn_throttled(cx, LOG_TARGET, "retain", text);
        self.retention.suspended_until = Some(cx.now() + SUSPENSION);
        self.retain_log(cx);
    }

    /// Sends the lagging followers their next entries, and starts the reads that they wait for.
    pub(super) fn serve_lagging_followers(&mut self, cx: &mut Cx) {
        let Some(replica) = &mut self.replica else { return };
        let work = replica.catch_up(cx.now(), |index| self.retention.log.file_after(index));
        work.packets.into_iter().for_each(|(to, packet)| self.send(to, packet, cx));
        work.reads.into_iter().for_each(|(to, file)| self.read_retained(to, file, cx));
    }

    fn read_retained(&self, to: DiskId, file: RetainedFile, cx: &mut Cx) {
        let Some(store_id) = self.replica.as_ref().map(Replica::store_id) else { return };
        let disk = self.disk.clone();
        cx.then(unblock_disk(cx, move || file.read(&*disk, store_id)), move |server, cx, read| {
            let Some(replica) = server.replica.as_mut().filter(|replica| replica.store_id() == store_id)
            else {
                return;
            };
            if let Err(error) = &read {
                let path = server.directory.join(file.name());
                let follower = server.members.name(to);
                let text =
                    format!("cannot read `{}`, so {follower} gets a snapshot: {error}", path.display());
                warn_throttled(cx, LOG_TARGET, "read retained", text);
                server.retention.log.drop_through(file);
            }
            replica.on_retained_read(to, read.ok());
            server.advance(cx);
        });
    }
}
