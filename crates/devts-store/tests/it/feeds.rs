//! Tests that each feed of a store tells its reader when a restore has replaced the history.

use crate::disk_machine::Instance;
use devts::FeedItem::{Item, Lagged};
use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::store::machines::Counter;
use devts_nodes::backup::Backups;
use devts_store::StoreError;

#[test]
fn cursor_of_a_command_that_a_restore_has_undone_is_refused_on_every_node_for_good() {
    with_hosts(1, async |_, hosts| {
        let mut nodes = Instance::start_all(&hosts[..3]).await?;
        let store = nodes[0].store.clone();
        let client = Backups::new(store.node());
        store.apply("kept".into()).await?;
        let kept = store.applied_after(0).await?;
        let backup = client.take().await?;
        store.apply("undone".into()).await?;
        let undone = store.applied_after(kept).await?;
        client.replace(&backup).await?;
        assert!(matches!(store.applied_after(undone).await, Err(StoreError::Invalid { .. })));

        store.apply("new".into()).await?;
        client.replace(&client.take().await?).await?;
        nodes.push(Instance::start(&hosts[3]).await?);
        for node in &nodes {
            assert!(matches!(node.store.applied_after(undone).await, Err(StoreError::Invalid { .. })));
            assert!(node.store.applied_after(kept).await? > undone);
        }
        let statuses = devts_store::status(store.node()).await;
        assert!(statuses.into_iter().all(|(_, status)| status.unwrap().leases.is_empty()));
        Ok(())
    });
}

#[test]
fn observers_and_watchers_lag_after_a_restore_and_get_the_restored_value() {
    with_hosts(2, async |_, hosts| {
        let stores = start_all::<Counter>(&hosts[..3]).await?;
        let client = Backups::new(stores[0].node());
        stores[0].apply(1).await?;
        let backup = client.take().await?;
        stores[0].apply(1).await?;
        stores[0].put("key", "undone").await?;
        let mut counts = stores[0].observe(|counter| counter.0).await?;
        let mut is_positive = stores[0].observe_key("key", |counter| counter.0 > 0).await?;
        let (_, mut changes) = stores[0].watch("").await?;
        client.replace(&backup).await?;
        for expected in [Item(2), Lagged(1), Item(1)] {
            assert_eq!(counts.next().await, Some(expected));
        }
        for expected in [Item(true), Lagged(1), Item(true)] {
            assert_eq!(is_positive.next().await, Some(expected));
        }
        assert!(matches!(changes.next().await, Some(Lagged(_))));
        assert!(matches!(changes.next().await, Some(Item(change)) if change.value.is_none()));
        Ok(())
    });
}
