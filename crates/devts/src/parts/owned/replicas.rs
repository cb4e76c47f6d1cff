//! Keeps this member's replicas of its peers' entries up to date.
//!
//! The invariant is that a replica equals its owner's entries at the replica's version. A delta is applied
//! only on top of the version before it. When a delta or a heartbeat shows that a version is missing, the
//! replica is repaired from a snapshot. A peer that returns after a partition is the same case, starting from
//! version 0.
//!
//! A snapshot is fetched in pages, each a range of entry numbers at the version that the owner has by then.
//! The replica continues from the version of the first page. It skips the deltas that a later page already
//! contains, so that no entry returns to an earlier value.

use super::events::{Delta, Fetch, Snapshot};
use super::{CHANGES_PER_TURN, Entries};
use crate::api::request::RequestError;
use crate::api::task::Task;
use crate::parts::handle::{LOG_TARGET, PartHandle};
use crate::toolkit::warn_throttled;
use devts_proto::Life;
use devts_proto::sorted::SortedMap;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Long enough for the largest snapshot on a slow link. The request fails sooner if its peer does.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_BACKOFF: Duration = Duration::from_secs(1);
/// The capacity for deltas during one repair. Further deltas are discarded, which causes another repair.
const PENDING_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Replicas {
    by_owner: SortedMap<Life, Replica>,
    pub(super) repairs: u64,
}

#[derive(Debug, Default)]
struct Replica {
    version: u64,
    repair: Option<Repair>,
    /// The version of each page of the latest snapshot, by the last number that the page covers.
    pages: BTreeMap<u64, u64>,
    /// The entries that the pages so far did not contain. They are removed after the last page, so that a key
    /// whose entry was replaced by another never appears to be absent.
    stale: Vec<u64>,
}

/// A snapshot that is being fetched or applied.
#[derive(Debug)]
struct Repair {
    /// Identifies the repair, because the turn of a cancelled task may already be queued.
    number: u64,
    task: Task,
    /// Replies are not ordered with sends, so a delta can overtake the snapshot that it builds on.
    pending: VecDeque<Delta>,
    pending_bytes: usize,
}

impl Entries {
    pub(in crate::parts) fn apply(&mut self, owner: Life, delta: Delta) {
        self.expect(owner, delta.version.saturating_sub(1));
        let Some(replica) = self.replicas.by_owner.get_mut(&owner) else { return };
        if let Some(repair) = &mut replica.repair {
            repair.hold(delta);
        } else {
            self.apply_if_next(owner, delta);
            self.index.notify();
        }
    }

    fn apply_if_next(&mut self, owner: Life, delta: Delta) {
        let replica = self.replica(owner);
        if delta.version != replica.version + 1 {
            return;
        }
        replica.version = delta.version;
        if let Some(record) = delta.put
            && replica.pages.range(record.number..).next().is_none_or(|(_, page)| *page < delta.version)
        {
            self.index.put(owner, &record);
        }
        self.remove_all(owner, &delta.removed);
    }

    fn replica(&mut self, owner: Life) -> &mut Replica {
        self.replicas.by_owner.entry(owner).or_insert_with(|| {
            self.removals.cancel(owner);
            Replica::default()
        })
    }

    /// Starts a repair unless the replica of `owner` has reached `version`.
    pub(in crate::parts) fn expect(&mut self, owner: Life, version: u64) {
        if !self.handle().is_ok_and(|handle| handle.is_peer(owner)) {
            return;
        }
        let replica = self.replica(owner);
        if replica.version < version && replica.repair.is_none() {
            self.start_repair(owner);
        }
    }

    fn start_repair(&mut self, owner: Life) {
        let Some(handle) = &self.handle else { return };
        self.replicas.repairs += 1;
        let number = self.replicas.repairs;
        let task = handle.spawn(repair(handle.clone(), owner, number));
        self.replica(owner).repair =
            Some(Repair { number, task, pending: VecDeque::new(), pending_bytes: 0 });
    }

    /// Applies the page of a snapshot that follows the number `after`, and reports only the differences.
    pub(in crate::parts) fn restore(&mut self, owner: Life, after: u64, page: Snapshot) {
        let last = page.next.unwrap_or(u64::MAX);
        let listed: BTreeSet<u64> = page.records.iter().map(|record| record.number).collect();
        let known = self.index.entries_of(owner, after).map(|entry| entry.id.number);
        let stale: Vec<u64> =
            known.take_while(|number| *number <= last).filter(|number| !listed.contains(number)).collect();
        page.records.iter().for_each(|record| self.index.put(owner, record));
        let replica = self.replica(owner);
        if after == 0 {
            replica.pages.clear();
            replica.stale.clear();
        }
        replica.pages.insert(last, page.version);
        replica.stale.extend(stale);
        if page.next.is_none() {
            replica.version = *replica.pages.values().next().expect("a page was added above");
            let stale = std::mem::take(&mut replica.stale);
            self.remove_all(owner, &stale);
        }
        self.index.notify();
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
            let numbers: Vec<u64> = self.index.entries_of(owner, 0).map(|entry| entry.id.number).collect();
            self.remove_all(owner, &numbers);
            self.index.notify();
        }
    }

    fn current_repair(&mut self, owner: Life, number: u64) -> Option<&mut Repair> {
        self.replicas.by_owner.get_mut(&owner)?.repair.as_mut().filter(|repair| repair.number == number)
    }

    /// Applies some of the deltas that have arrived during a repair. Returns whether the repair is over.
    ///
    /// If a page or a delta is missing, the replica stays behind, and the next delta or heartbeat starts
    /// another repair.
    fn finish_repair(&mut self, owner: Life, number: u64) -> bool {
        let Some(repair) = self.current_repair(owner, number) else { return true };
        let deltas = repair.take_some();
        let is_over = repair.pending.is_empty();
        if is_over {
            self.replica(owner).repair = None;
        }
        deltas.into_iter().for_each(|delta| self.apply_if_next(owner, delta));
        self.index.notify();
        is_over
    }
}

impl Repair {
    fn hold(&mut self, delta: Delta) {
        if self.pending_bytes < PENDING_BYTES_MAX {
            self.pending_bytes += size_of::<Delta>() + delta.size();
            self.pending.push_back(delta);
        }
    }

    /// Takes the deltas for one turn.
    fn take_some(&mut self) -> Vec<Delta> {
        let mut deltas = Vec::new();
        let mut changes = 0;
        while changes < CHANGES_PER_TURN
            && let Some(delta) = self.pending.pop_front()
        {
            self.pending_bytes -= size_of::<Delta>() + delta.size();
            changes += 1 + delta.removed.len();
            deltas.push(delta);
        }
        deltas
    }
}

/// Its turns fail only if the node is stopping.
async fn repair(handle: PartHandle<Entries>, owner: Life, number: u64) {
    let mut next = Some(0);
    while let Some(after) = next
        && let Some(page) = fetch(&handle, owner, after).await
    {
        next = page.next;
        let restored = handle.with(move |entries| {
            if entries.current_repair(owner, number).is_some() {
                entries.restore(owner, after, page);
            }
        });
        if restored.await.is_err() {
            return;
        }
    }
    while handle.with(move |entries| entries.finish_repair(owner, number)).await == Ok(false) {}
}

/// Requests a page of a peer's entries. A failure is delayed, so that the next repair does not follow
/// immediately.
async fn fetch(handle: &PartHandle<Entries>, owner: Life, after: u64) -> Option<Snapshot> {
    use RequestError::{NotMember, PeerDown, PeerRestarted, Stopped};
    match handle.request(owner.node, Fetch { after }, FETCH_TIMEOUT).await {
        Ok(page) if page.boot == owner.boot => return Some(page),
        Ok(_) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } | Stopped) => {}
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
