//! The watch of a `RemoteKv` fails when its replica no longer applies the writes of its peers.

use devts::errors::ChannelError;
use devts::sim::{Fault, Machine, MachineId, World};
use devts::{FeedItem, Process, Result};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::{SECOND, timeout, try_with_world};
use devts_nodes::{Kv, KvHandle, RemoteKv};
use futures_util::future::join;

/// The replica that the client uses, and a healthy peer.
struct Service {
    host: Machine,
    watched: KvHandle,
    peer: KvHandle,
    other_hosts: [MachineId; 2],
    client: RemoteKv,
}

impl Service {
    fn hang_turn(&self, world: &World) {
        let hang = self.watched.node().call(|_, cx| Box::pin(cx.sleep(600 * SECOND)));
        world.spawn(async move { _ = hang.await });
    }
}

fn with_service(test: impl AsyncFnOnce(&World, Service) -> Result) {
    try_with_world(1, async |world| {
        let process = |host: &Machine| Process::new("n1:4000").with_runtime(host.clone());
        let hosts = ["n1", "n2", "n3"].map(|name| world.machine(name));
        let mut replicas: Vec<KvHandle> = Vec::new();
        for host in &hosts {
            replicas.push(process(host).join(Kv::default()).bind(4000).data("kv").await?.into());
        }
        let guest = process(&world.machine("client")).join_as_guest(Quiet).await?;
        world.sleep(SECOND).await;
        let client = RemoteKv::new(&guest, replicas[0].node().id());
        let service = Service {
            host: hosts[0].clone(),
            watched: replicas[0].clone(),
            peer: replicas[1].clone(),
            other_hosts: [hosts[1].id(), hosts[2].id()],
            client,
        };
        test(world, service).await
    });
}

fn assert_watch_fails(afflict: impl FnOnce(&World, &Service)) {
    with_service(async |world, service| {
        let mut changes = service.client.watch("flag").await?;
        afflict(world, &service);
        let failure = async {
            while changes.next().await?.is_some() {}
            Ok(())
        };
        let writes = async {
            for number in 0..20 {
                service.peer.put("flag", number.to_string()).await.unwrap();
                world.sleep(SECOND).await;
            }
        };
        let (result, ()) = join(timeout(world, 20 * SECOND, failure), writes).await;
        assert_eq!(result, Some(Err(ChannelError::PeerGone { peer: service.watched.node().id() })));
        Ok(())
    });
}

#[test]
fn watch_fails_if_the_disk_of_its_replica_is_full() {
    assert_watch_fails(|world, service| {
        world.apply(&Fault::DiskFull { node: service.host.id(), full: true }).unwrap();
    });
}

#[test]
fn watch_fails_if_the_disk_of_its_replica_hangs() {
    assert_watch_fails(|_, service| service.host.disk().set_speed(Some(1)));
}

#[test]
fn watch_fails_if_a_turn_of_its_replica_hangs() {
    assert_watch_fails(|world, service| service.hang_turn(world));
}

#[test]
fn watch_fails_if_its_replica_is_cut_off_from_its_peers() {
    assert_watch_fails(|world, service| {
        world.apply(&Fault::partition(service.host.id(), service.other_hosts)).unwrap();
    });
}

#[test]
fn watch_lasts_on_the_only_surviving_replica() {
    with_service(async |world, service| {
        let mut changes = service.client.watch("flag").await?;
        for host in service.other_hosts {
            world.apply(&Fault::power_off(host))?;
        }
        world.sleep(30 * SECOND).await;
        service.watched.put("flag", "new").await?;
        let item = changes.next().await?;
        assert!(matches!(&item, Some(FeedItem::Item(change)) if change.key == "flag"), "{item:?}");
        Ok(())
    });
}

#[test]
fn opening_a_watch_on_a_replica_that_hangs_fails() {
    with_service(async |world, service| {
        service.hang_turn(world);
        world.sleep(SECOND).await;
        let opened = timeout(world, 10 * SECOND, service.client.watch("flag")).await;
        assert!(matches!(opened, Some(Err(ChannelError::PeerGone { .. }))), "{opened:?}");
        Ok(())
    });
}

#[test]
fn watch_outlasts_idleness_and_a_disk_that_is_full_for_a_moment() {
    with_service(async |world, service| {
        let mut changes = service.client.watch("flag").await?;
        world.sleep(30 * SECOND).await;
        world.apply(&Fault::DiskFull { node: service.host.id(), full: true })?;
        service.peer.put("other", "").await?;
        world.sleep(2 * SECOND).await;
        world.apply(&Fault::DiskFull { node: service.host.id(), full: false })?;
        world.sleep(30 * SECOND).await;
        service.peer.put("flag", "new").await?;
        let item = changes.next().await?;
        assert!(matches!(&item, Some(FeedItem::Item(change)) if change.key == "flag"), "{item:?}");
        Ok(())
    });
}
