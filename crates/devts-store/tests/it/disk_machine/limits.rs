//! Very large records, very slow commands, and an import on an instance that cannot found the store.

use super::Instance;
use super::backups::backups;
use crate::placement::own_status;
use bytes::Bytes;
use devts_fixtures::disks::{directory, hang_once};
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::store::ledger::{self, Ledger};
use devts_fixtures::{SECOND, logs};
use devts_store::{Store, StoreError};

#[test]
#[ignore = "slow"]
fn record_of_17_mib_reaches_a_follower_and_a_backup() {
    with_hosts(1, async |_, hosts| {
        let entries = [Bytes::from(vec![7; 17 << 20])];
        ledger::write(&*directory(&hosts[0], "engine"), None, &entries)?;
        let first = Instance::start_expecting(&hosts[0], 1).await?;
        let second = Instance::start(&hosts[1]).await?;
        assert!(second.read().await? == entries);
        let backup = backups(&second).take().await?;
        first.store.apply("later".into()).await?;
        second.store.node().stop().await?;
        backups(&first).replace(&backup).await?;
        assert!(first.read().await? == entries);
        Ok(())
    });
}

#[test]
fn slow_command_returns_its_reply_within_a_longer_timeout() {
    with_hosts(2, async |_, hosts| {
        let nodes = Instance::start_all(&hosts[..3]).await?;
        nodes[0].store.apply("tea".into()).await?;
        let term = own_status(&nodes[0].store).await.term;
        nodes.iter().zip(hosts).for_each(|(node, host)| node.before(ledger::POISON, hang_once(host, 25)));
        assert_eq!(nodes[0].store.within(60 * SECOND).apply(ledger::POISON.into()).await, Ok(2));
        assert_eq!(own_status(&nodes[0].store).await.term, term);
        Ok(())
    });
}

#[test]
fn database_on_a_non_voter_keeps_an_empty_store_from_starting() {
    with_hosts(3, async |_, hosts| {
        ledger::write(&*directory(&hosts[3], "engine"), None, &["imported".into()])?;
        let ledger = Ledger::open(directory(&hosts[3], "engine"))?;
        let store = Store::on(directory(&hosts[3], "store")).disk_machine(ledger);
        let non_voter = devts::join((), store).expect(1).bind(4000).vote(false).runtime(hosts[3].clone());
        let _non_voter = non_voter.await?;
        let nodes = Instance::start_all(&hosts[..3]).await?;
        assert_eq!(nodes[0].read().await, Err(StoreError::NoMajority));
        assert!(logs::count("it is a non-voter and cannot found the store") > 0);
        Ok(())
    });
}
