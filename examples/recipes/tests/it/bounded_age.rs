//! Local reads of a disk machine whose age is bounded.

use devts_store::{DiskMachine, OnDisk, StoreError, StoreHandle};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

const MAX_AGE: Duration = Duration::from_secs(1);

struct Freshness<D: DiskMachine> {
    store: StoreHandle<OnDisk<D>>,
    /// The time of the node, in milliseconds, until which the replica is recent enough.
    until: AtomicU64,
}

impl<D: DiskMachine> Freshness<D> {
    fn start(store: StoreHandle<OnDisk<D>>) -> Arc<Self> {
        let freshness = Arc::new(Freshness { store, until: AtomicU64::new(0) });
        let refreshed = freshness.clone();
        freshness.store.node().spawn(async move {
            loop {
                _ = refreshed.refresh().await; // after a failure, `ensure` reports the error
                refreshed.store.node().sleep(MAX_AGE / 3).await;
            }
        });
        freshness
    }

    async fn refresh(&self) -> Result<(), StoreError> {
        // A barrier covers the commands that completed before it started, however long it takes.
        let until = self.store.node().now() + MAX_AGE;
        self.store.barrier().await?;
        self.until.fetch_max(until.as_millis() as u64, SeqCst);
        Ok(())
    }

    /// Call this instead of `barrier` before a read.
    async fn ensure(&self) -> Result<(), StoreError> {
        let is_fresh = self.store.node().now() < Duration::from_millis(self.until.load(SeqCst));
        if is_fresh { Ok(()) } else { self.refresh().await }
    }
}

mod tests {
    use super::*;
    use crate::cache::{open_three, start};
    use crate::cluster::{SECOND, find, simulate};
    use devts::sim::Fault;
    use futures_util::FutureExt;

    #[test]
    fn reads_do_not_wait_and_fail_once_the_replica_is_too_old() -> devts::Result {
        simulate(async |world, hosts| {
            let stores = start(hosts, &open_three()?).await?;
            let follower = find(&stores, false);
            let freshness = Freshness::start(stores[follower].clone());
            for _ in 0..20 {
                world.sleep(SECOND / 4).await;
                assert_eq!(freshness.ensure().now_or_never(), Some(Ok(())));
            }
            world.apply(&Fault::isolate(hosts[follower].id(), hosts.len()))?;
            world.sleep(MAX_AGE).await;
            assert_eq!(freshness.ensure().await, Err(StoreError::NoMajority));
            Ok(())
        })
    }
}
