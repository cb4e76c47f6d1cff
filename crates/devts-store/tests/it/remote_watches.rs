//! A remote watch fails when its replica may be missing changes, and only then.

use devts::errors::ChannelError;
use devts::sim::{Fault, Machine, World};
use devts::{FeedItem, Process, Result};
use devts_fixtures::store::hosts::{leader_among, start_all, with_hosts};
use devts_fixtures::store::machines::Stock;
use devts_fixtures::{SECOND, logs, timeout};
use devts_store::{RemoteChanges, RemoteStore, StoreHandle};
use futures_util::future::join;

#[derive(Clone, Copy, Debug)]
enum Ailment {
    CutFromPeers,
    FullDisk,
    HungDisk,
    HungTurn,
}

struct Service {
    /// The leader comes first.
    replicas: Vec<(Machine, StoreHandle<Stock>)>,
    client: RemoteStore,
}

impl Service {
    async fn start(world: &World, hosts: &[Machine]) -> Result<Service> {
        let stores = start_all::<Stock>(&hosts[..3]).await?;
        stores[0].put("flag", "old").await?;
        world.sleep(5 * SECOND).await;
        let leader = leader_among(&stores).await;
        let mut replicas = Vec::from_iter(hosts.iter().cloned().zip(stores));
        replicas.swap(0, leader);
        let process = Process::new("n1:4000,n2:4000,n3:4000").with_runtime(world.machine("client"));
        let client = RemoteStore::connect(&process, "raft-store/stock").await?;
        world.sleep(SECOND).await;
        Ok(Service { replicas, client })
    }

    fn client_of(&self, index: usize) -> RemoteStore {
        RemoteStore::new(self.client.cluster(), self.replicas[index].1.node().id())
    }

    fn afflict(&self, world: &World, sick: usize, ailment: Ailment) -> Result {
        let (host, store) = &self.replicas[sick];
        match ailment {
            Ailment::CutFromPeers => {
                let peers = [1, 2].map(|offset| self.replicas[(sick + offset) % 3].0.id());
                world.apply(&Fault::partition(host.id(), peers))?;
            }
            Ailment::FullDisk => world.apply(&Fault::DiskFull { node: host.id(), full: true })?,
            Ailment::HungDisk => host.disk().set_speed(Some(1)),
            Ailment::HungTurn => {
                let hang = store.node().call(|_, cx| Box::pin(cx.sleep(600 * SECOND)));
                world.spawn(async move { _ = hang.await });
            }
        }
        Ok(())
    }

    /// Changes the flag through the last replica, once a second.
    async fn change_flag(&self, world: &World, seconds: u32) {
        for _ in 0..seconds {
            _ = self.replicas[2].1.put("flag", "changing").await;
            world.sleep(SECOND).await;
        }
    }

    async fn assert_reports_next_change(&self, world: &World, changes: &mut RemoteChanges) -> Result {
        self.replicas[2].1.put("flag", "new").await?;
        let last = async {
            while let Some(FeedItem::Item(change)) = changes.next().await? {
                if change.value == Some("new".into()) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        assert_eq!(timeout(world, SECOND, last).await, Some(Ok::<_, ChannelError>(true)));
        Ok(())
    }
}

async fn error_of(changes: &mut RemoteChanges) -> ChannelError {
    loop {
        match changes.next().await {
            Ok(item) => assert!(item.is_some()),
            Err(error) => return error,
        }
    }
}

fn check(ailment: Ailment) {
    for sick in [0, 1] {
        with_hosts(1, async |world, hosts| {
            let service = Service::start(world, hosts).await?;
            let mut changes = service.client_of(sick).watch("flag").await?;
            service.afflict(world, sick, ailment)?;
            let failure = timeout(world, 20 * SECOND, error_of(&mut changes));
            let (error, ()) = join(failure, service.change_flag(world, 20)).await;
            let peer = service.replicas[sick].1.node().id();
            assert_eq!(error, Some(ChannelError::PeerGone { peer }), "replica {sick}");

            let mut changes = service.client.watch("flag").await?;
            service.assert_reports_next_change(world, &mut changes).await
        });
    }
}

#[test]
fn watch_fails_if_its_replica_is_cut_off_from_its_peers() {
    check(Ailment::CutFromPeers);
}

#[test]
fn watch_fails_if_the_disk_of_its_replica_is_full() {
    check(Ailment::FullDisk);
}

#[test]
fn watch_fails_if_the_disk_of_its_replica_hangs() {
    check(Ailment::HungDisk);
}

#[test]
fn watch_fails_if_a_turn_of_its_replica_hangs() {
    check(Ailment::HungTurn);
}

#[test]
fn watch_fails_if_its_replica_has_lost_the_quorum() {
    with_hosts(1, async |world, hosts| {
        let service = Service::start(world, hosts).await?;
        let mut changes = service.client_of(0).watch("flag").await?;
        for (host, _) in &service.replicas[1..] {
            world.apply(&Fault::kill(host.id()))?;
        }
        let error = timeout(world, 10 * SECOND, error_of(&mut changes)).await;
        assert_eq!(error, Some(ChannelError::PeerGone { peer: service.replicas[0].1.node().id() }));
        assert_eq!(logs::count("ends its remote watches, because it has no leader"), 1);
        Ok(())
    });
}

#[test]
fn opening_a_watch_on_a_replica_that_hangs_fails_after_the_timeout() {
    with_hosts(1, async |world, hosts| {
        let service = Service::start(world, hosts).await?;
        service.afflict(world, 1, Ailment::HungTurn)?;
        world.sleep(SECOND).await;
        let opened = timeout(world, 4 * SECOND, service.client_of(1).within(3 * SECOND).watch("flag")).await;
        assert!(matches!(opened, Some(Err(ChannelError::PeerGone { .. }))), "{opened:?}");
        Ok(())
    });
}

/// A client that follows a stream requests the id before and after each page.
#[test]
fn client_gets_the_id_although_the_disk_of_its_replica_has_failed() {
    with_hosts(1, async |world, hosts| {
        let service = Service::start(world, hosts).await?;
        let id = service.client.id().await?;
        service.replicas[0].0.disk().set_exhausted(true); // the journal cannot be reopened
        service.replicas[0].0.disk().detach();
        service.change_flag(world, 5).await;
        assert_eq!(service.client.id().await?, id);
        Ok(())
    });
}

#[test]
fn watch_outlasts_idleness_and_an_election() {
    with_hosts(1, async |world, hosts| {
        let service = Service::start(world, hosts).await?;
        let mut changes = service.client_of(1).watch("flag").await?;
        world.sleep(30 * SECOND).await;
        world.apply(&Fault::pause(service.replicas[0].0.id(), 600 * SECOND))?;
        service.change_flag(world, 20).await;
        service.assert_reports_next_change(world, &mut changes).await
    });
}
