//! Keeps this member's replicas of its peers' entries up to date.
//!
//! The invariant is that a replica equals its owner's entries at the replica's version. A delta is applied
//! only on top of the version before it. When a delta or a heartbeat shows that a version is missing, the
//! replica is repaired from a snapshot. A peer that returns after a partition is the same case, starting from
//! version 0.

use super::Entries;
use super::events::{Delta, Fetch, Snapshot};
use super::index::EntryId;
use crate::api::request::RequestError;
use crate::api::task::Task;
use crate::parts::handle::{LOG_TARGET, PartHandle};
use crate::toolkit::warn_throttled;
use devts_proto::Life;
use std::collections::BTreeMap;
use std::time::Duration;

/// Long enough for the largest snapshot on a slow link. The request fails sooner if its peer does.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_BACKOFF: Duration = Duration::from_secs(1);
/// The capacity for deltas during one repair. Further deltas are discarded, which causes another repair.
const PENDING_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Replicas {
    by_owner: BTreeMap<Life, Replica>,
    pub(super) repairs: u64,
}

#[derive(Debug, Default)]
struct Replica {
    version: u64,
    repair: Option<Repair>,
}

/// A request for a snapshot that is in flight.
#[derive(Debug)]
struct Repair {
    /// Identifies the repair, because the turn of a cancelled task may already be queued.
    number: u64,
    task: Task,
    /// Replies are not ordered with sends, so a delta can overtake the snapshot that it builds on.
    pending: Vec<Delta>,
    pending_bytes: usize,
}

impl Entries {
    pub(in crate::parts) fn apply(&mut self, owner: Life, delta: Delta) {
        self.expect(owner, delta.version.saturating_sub(1));
        let Some(replica) = self.replicas.by_owner.get_mut(&owner) else { return };
        if let Some(repair) = &mut replica.repair {
            repair.hold(delta);
        } else if delta.version == replica.version + 1 {
            replica.version = delta.version;
            if let Some(record) = delta.put {
                self.index.put(owner, record);
            }
            for number in delta.removed {
                self.index.remove(EntryId { owner, number });
            }
        }
    }

    /// Starts a repair unless the replica of `owner` has reached `version`.
    pub(in crate::parts) fn expect(&mut self, owner: Life, version: u64) {
        let Some(handle) = self.handle.as_ref().filter(|handle| handle.is_peer(owner)) else { return };
        let replica = self.replicas.by_owner.entry(owner).or_default();
        if replica.version < version && replica.repair.is_none() {
            self.replicas.repairs += 1;
            let number = self.replicas.repairs;
            let task = handle.spawn(repair(handle.clone(), owner, number));
            replica.repair = Some(Repair { number, task, pending: Vec::new(), pending_bytes: 0 });
        }
    }

    pub(in crate::parts) fn restore(&mut self, owner: Life, snapshot: Snapshot) {
        if snapshot.boot == owner.boot {
            self.replicas.by_owner.entry(owner).or_default().version = snapshot.version;
            self.index.replace(owner, snapshot.records);
        }
    }

    /// Removes the entries of all peers that are no longer in the view.
    pub(super) fn remove_departed(&mut self) {
        let owners: Vec<Life> = self.replicas.by_owner.keys().copied().collect();
        owners.into_iter().for_each(|owner| self.remove_if_departed(owner));
    }

    pub(in crate::parts) fn remove_if_departed(&mut self, owner: Life) {
        if self.handle().is_ok_and(|handle| !handle.is_peer(owner))
            && let Some(replica) = self.replicas.by_owner.remove(&owner)
        {
            replica.repair.inspect(|repair| repair.task.cancel());
            self.index.replace(owner, Vec::new());
        }
    }

    /// Without a snapshot, the replica stays behind, and the next delta or heartbeat starts another repair.
    fn finish_repair(&mut self, owner: Life, number: u64, snapshot: Option<Snapshot>) {
        let replica = self.replicas.by_owner.get_mut(&owner);
        let repair = replica.and_then(|replica| replica.repair.take_if(|repair| repair.number == number));
        let (Some(repair), Some(snapshot)) = (repair, snapshot) else { return };
        self.restore(owner, snapshot);
        for delta in repair.pending {
            self.apply(owner, delta);
        }
    }
}

impl Repair {
    fn hold(&mut self, delta: Delta) {
        if self.pending_bytes < PENDING_BYTES_MAX {
            let put = delta.put.as_ref().map_or(0, |record| record.size());
            self.pending_bytes += size_of::<Delta>() + put + size_of_val(delta.removed.as_slice());
            self.pending.push(delta);
        }
    }
}

async fn repair(handle: PartHandle<Entries>, owner: Life, number: u64) {
    let snapshot = fetch(&handle, owner).await;
    // The turn fails only if the node is stopping.
    _ = handle.with(move |entries| entries.finish_repair(owner, number, snapshot)).await;
}

/// Requests a peer's entries. A failure is delayed, so that the next repair does not follow immediately.
async fn fetch(handle: &PartHandle<Entries>, owner: Life) -> Option<Snapshot> {
    use RequestError::{NotMember, PeerDown, PeerRestarted, Stopped};
    match handle.request(owner.node, Fetch {}, FETCH_TIMEOUT).await {
        Ok(snapshot) => return Some(snapshot),
        Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } | Stopped) => {}
        Err(error) => {
            let part = handle.name();
            let text =
                format!("part `{part}` cannot fetch the entries of node {}, retrying: {error}", owner.node);
            warn_throttled(handle, LOG_TARGET, part, text);
        }
    }
    handle.sleep(FETCH_BACKOFF).await;
    None
}
