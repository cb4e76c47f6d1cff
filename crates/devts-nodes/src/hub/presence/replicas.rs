//! Keeps this hub's replicas of the other hubs' entries up to date.
//!
//! The invariant is that a replica equals its hub's entries at the replica's version. A delta is applied only
//! on top of the version before it. When a delta or a heartbeat shows that a version is missing, the replica
//! is repaired from a snapshot. A hub that returns after a partition is the same case, starting from version
//! 0.

use super::events::{Delta, Fetch, Snapshot};
use super::index::{EntryId, Index};
use crate::hub::support::peers::is_member;
use devts::errors::RequestError;
use devts::membership::Life;
use devts::operations::Task;
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context};
use std::collections::BTreeMap;
use std::time::Duration;

/// Long enough for the largest snapshot on a slow link. The request fails sooner if its hub does.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_BACKOFF: Duration = Duration::from_secs(1);
/// The capacity for deltas during one repair. Further deltas are discarded, which causes another repair.
const PENDING_BYTES_MAX: usize = 4 << 20;

/// The node that contains the replicas. A repair uses this to find them again in a later turn.
pub(crate) trait Host: Send + 'static {
    fn presence(&mut self) -> (&mut Replicas, &mut Index);
}

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    replicas: BTreeMap<Life, Replica>,
    pub(crate) repairs: u64,
}

#[derive(Debug, Default)]
struct Replica {
    version: u64,
    repair: Option<Repair>,
}

/// A request for a snapshot that is in flight.
#[derive(Debug)]
struct Repair {
    task: Task,
    /// Replies are not ordered with sends, so a delta can overtake the snapshot that it builds on.
    pending: Vec<Delta>,
    pending_bytes: usize,
}

impl Replicas {
    pub(crate) fn apply<N: Host>(&mut self, hub: Life, delta: Delta, index: &mut Index, cx: &Context<N>) {
        self.expect(hub, delta.version.saturating_sub(1), cx);
        let Some(replica) = self.replicas.get_mut(&hub) else { return };
        if let Some(repair) = &mut replica.repair {
            repair.hold(delta);
        } else if delta.version == replica.version + 1 {
            replica.version = delta.version;
            if let Some(record) = delta.put {
                index.put(hub, record);
            }
            for number in delta.removed {
                index.remove(EntryId { hub, number });
            }
        }
    }

    /// Starts a repair unless the replica of `hub` has reached `version`.
    pub(crate) fn expect<N: Host>(&mut self, hub: Life, version: u64, cx: &Context<N>) {
        if !is_member(cx, hub) {
            return;
        }
        let replica = self.replicas.entry(hub).or_default();
        if replica.version < version && replica.repair.is_none() {
            let task = cx.then(fetch(Cluster::clone(cx), hub), move |host: &mut N, cx, snapshot| {
                let (replicas, index) = host.presence();
                replicas.finish_repair(hub, snapshot, index, cx);
            });
            replica.repair = Some(Repair { task, pending: Vec::new(), pending_bytes: 0 });
            self.repairs += 1;
        }
    }

    pub(crate) fn restore(&mut self, hub: Life, snapshot: Snapshot, index: &mut Index) {
        if snapshot.boot == hub.boot {
            self.replicas.entry(hub).or_default().version = snapshot.version;
            index.replace(hub, snapshot.records);
        }
    }

    /// Removes the entries of the hubs that are no longer in the view.
    pub(crate) fn remove_departed(&mut self, index: &mut Index, cluster: &Cluster) {
        self.replicas.retain(|hub, replica| {
            if is_member(cluster, *hub) {
                return true;
            }
            if let Some(repair) = &replica.repair {
                repair.task.cancel();
            }
            index.replace(*hub, Vec::new());
            false
        });
    }

    /// Without a snapshot, the replica stays behind, and the next delta or heartbeat starts another repair.
    fn finish_repair<N: Host>(
        &mut self,
        hub: Life,
        snapshot: Option<Snapshot>,
        index: &mut Index,
        cx: &Context<N>,
    ) {
        let repair = self.replicas.get_mut(&hub).and_then(|replica| replica.repair.take());
        let (Some(repair), Some(snapshot)) = (repair, snapshot) else { return };
        self.restore(hub, snapshot, index);
        for delta in repair.pending {
            self.apply(hub, delta, index, cx);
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

/// Requests a hub's entries. A failure is delayed, so that the next repair does not follow immediately.
async fn fetch(cluster: Cluster, hub: Life) -> Option<Snapshot> {
    use RequestError::{NotMember, PeerDown, PeerRestarted, Stopped};
    match cluster.request(hub.node, Fetch {}).timeout(FETCH_TIMEOUT).await {
        Ok(snapshot) => return Some(snapshot),
        Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } | Stopped) => {}
        Err(error) => {
            let text = format!("cannot fetch the presence entries of hub {}, retrying: {error}", hub.node);
            warn_throttled(&cluster, "devts::hub", "presence fetch", text);
        }
    }
    cluster.sleep(FETCH_BACKOFF).await;
    None
}
