//! Fetches from the peers the [`Removals`] that a replica has not seen, because it started from a snapshot.

use super::machine::{History, Query};
use super::mirror::Mirror;
use super::remote::RemoteStreams;
use super::removals::{RemovalPage, Removals};
use devts::{Error, NodeId, Result};
use devts_store::{RemoteStore, StoreHandle};
use std::sync::Arc;
use std::time::Duration;

/// How long `Lagged` is held back for the peers to respond.
const HOLD_BACK: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

struct Backfill {
    store: StoreHandle<History>,
    store_id: u64,
    removals: Arc<Removals>,
    /// The lowest horizon among the tables that are merged.
    horizon: u64,
}

/// Starts a task that runs until all peers have responded, or the mirror has another table.
pub(super) fn start(
    store: &StoreHandle<History>,
    store_id: u64,
    mirror: Arc<Mirror>,
    removals: Arc<Removals>,
) {
    let backfill = Backfill { store: store.clone(), store_id, removals, horizon: u64::MAX };
    store.node().spawn(backfill.run(mirror));
}

/// Waits until the first attempt to backfill the replica's table is over, if the table needs one.
pub(super) async fn first_attempt(store: &StoreHandle<History>) -> Result {
    while store.read_local(|history| history.removals().awaits_backfill()).await? {
        store.node().sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl Backfill {
    async fn run(mut self, mirror: Arc<Mirror>) {
        let node = self.store.node().clone();
        let mut backoff = MIN_BACKOFF;
        while mirror.uses(&self.removals) {
            let is_complete = node.with_timeout(HOLD_BACK, self.query_peers()).await.unwrap_or(false);
            if self.removals.awaits_backfill() {
                self.removals.stop_awaiting_backfill();
                mirror.wake_all();
            }
            if is_complete {
                return;
            }
            node.sleep(backoff).await;
            backoff = MAX_BACKOFF.min(2 * backoff);
        }
    }

    /// Returns whether there is nothing more to learn.
    async fn query_peers(&mut self) -> bool {
        // Without a quorum the peers cannot respond, and may not even be in the view.
        while self.store.read(|_| ()).await.is_err() {
            self.store.node().sleep(POLL_INTERVAL).await;
        }
        let node = self.store.node();
        let view = node.view();
        let peers = view.iter().filter(|member| member.kind == node.kind() && member.id != node.id());
        let peers: Vec<NodeId> = peers.map(|member| member.id).collect();
        let mut have_all_responded = true;
        for peer in peers {
            have_all_responded &= self.merge_from(peer).await.is_ok();
            if self.horizon == 0 {
                return true;
            }
        }
        have_all_responded
    }

    /// Merges the peer's table, unless one that reaches as far back is already merged.
    async fn merge_from(&mut self, peer: NodeId) -> Result {
        let store = RemoteStore::new(self.store.node(), peer).within(QUERY_TIMEOUT);
        let streams = RemoteStreams::from(store.clone());
        let mut horizon = 0;
        let mut next = Some(0);
        self.check_id(&store).await?;
        while let Some(from) = next {
            // The query is linearizable, so the peer has applied everything that our snapshot contains.
            let page: RemovalPage = streams.query(Query::Removals { from }).await?;
            self.check_id(&store).await?;
            horizon = page.horizon.max(horizon);
            if horizon >= self.horizon {
                return Ok(());
            }
            self.removals.merge(&page);
            next = page.next;
        }
        self.removals.complete_merge(horizon);
        self.horizon = horizon;
        Ok(())
    }

    /// During a restore, a peer can have another store, whose indexes are unrelated.
    async fn check_id(&self, peer: &RemoteStore) -> Result {
        if peer.id().await? != self.store_id {
            return Err(Error::msg("cannot backfill from a peer that has another store"));
        }
        Ok(())
    }
}
