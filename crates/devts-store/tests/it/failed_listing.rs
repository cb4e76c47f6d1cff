//! Tests a restore during which the store's directory cannot be listed once, as when descriptors run out.

use devts::Result;
use devts::rt::{Disk, File};
use devts::sim::{Machine, Shared};
use devts_fixtures::disks::{directory, power_cycle};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, forward};
use devts_nodes::backup::Backups;
use devts_store::{Store, StoreHandle};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
struct FlakyDisk {
    inner: Arc<dyn Disk>,
    /// The listing that fails, counted from 1. With 0, none does.
    countdown: Shared<u32>,
}

impl Disk for FlakyDisk {
    forward!(inner: open, remove, rename, sync, lock);

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.inner.open_read_only(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        match self.countdown.with(|left| std::mem::replace(left, left.saturating_sub(1))) {
            1 => Err(io::Error::other("too many open files")),
            _ => self.inner.list(),
        }
    }
}

async fn start(host: &Machine, countdown: Shared<u32>) -> Result<StoreHandle> {
    let store = Store::on(Arc::new(FlakyDisk { inner: directory(host, "store"), countdown }));
    Ok(devts::join((), store).expect(1).runtime(host.clone()).await?.into())
}

#[test]
fn store_is_never_empty_after_a_restore_with_a_failed_listing() {
    let mut empty = Vec::new();
    for failing in 1..=12 {
        with_hosts(1, async |world, hosts| {
            let countdown = Shared::default();
            let store = start(&hosts[0], countdown.clone()).await?;
            store.put("key", "saved").await?;
            let backups = Backups::new(store.node()).within(5 * SECOND);
            let backup = backups.take().await?;
            store.put("key", "later").await?;
            countdown.with(|left| *left = failing);
            _ = backups.replace(&backup).await;
            world.sleep(5 * SECOND).await;
            let restarted = start(&power_cycle(world, &hosts[0]), Shared::default()).await?;
            if restarted.get("key").await?.is_none() {
                empty.push(failing);
            }
            Ok(())
        });
    }
    assert_eq!(empty, [0; 0]);
}
