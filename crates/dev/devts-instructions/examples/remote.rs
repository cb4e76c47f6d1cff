//! A script that inspects a cluster, calls its store and its map, and takes and restores a backup.

#![allow(clippy::print_stdout, reason = "programs print their results")]

use devts::{Process, Result};
use devts_nodes::backup::Backups;
use devts_nodes::{RemoteKv, queue::RemoteQueues};
use devts_store::RemoteStore;

fn main() -> Result {
    devts::block_on(async {
        let process = Process::from_env()?;
        let store = RemoteStore::connect(&process, "raft-store").await?;
        store.write("tea", None, None).await?;
        println!("{:?} {:?} {}", store.get("tea").await?, store.scan("t").await?, store.id().await?);
        println!("{:?}", store.watch("t").await?.next().await?);
        println!("{:?}", RemoteQueues::connect(&process).await?.stats().await?);

        let node = process.join(devts_nodes::Kv::default()).await?;
        println!("{:?} {:?}", devts_store::status(&node).await, devts_store::leases(&node).await?);
        let kv = RemoteKv::new(&node, node.id());
        kv.put("tea", "green").await?;
        println!("{:?} {:?}", kv.get("tea").await?, kv.watch("t").await?.next().await?);

        let backups = Backups::new(&node);
        backups.restore(&backups.take().await?).await?;
        for plan in backups.plan_recovery().await? {
            backups.recover(&plan).await?;
        }
        backups.reinstate().await?;
        process.stop().await
    })
}
