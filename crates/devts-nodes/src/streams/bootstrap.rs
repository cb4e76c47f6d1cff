//! Lets a deployment add streams to a service that forbids empty stores.
//!
//! `DEVTS_BOOTSTRAP=never` keeps new instances that cannot reach the old ones from creating a second store.
//! Once another store of the cluster has data, the instances have found the service, and streams that are
//! still missing have never existed or are lost. Subscribers notice that loss, so the store may be created.

use super::machine::History;
use devts_store::{StoreHandle, status};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Starts a task that allows the bootstrap as soon as any store has data.
pub(super) fn allow_beside_other_stores(store: StoreHandle<History>) {
    let node = store.node().clone();
    if node.may_bootstrap() {
        return;
    }
    node.spawn(async move {
        while !status(store.node())
            .await
            .iter()
            .any(|(_, status)| status.as_ref().is_ok_and(|status| status.applied > 0))
        {
            store.node().sleep(POLL_INTERVAL).await;
        }
        _ = store.allow_bootstrap().await; // fails only if the node is stopping
    });
}
