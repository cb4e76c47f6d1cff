//! Tests that a running node re-resolves its advertised host name. Runs in virtual time.

use crate::common::{ArcRuntime, Ledger, ledger, stop};
use devts::NodeHandle;
use devts_fixtures::with_world;
use devts_sim::World;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Longer than the longest interval between two lookups.
const LOOKUP: Duration = Duration::from_secs(70);
/// The address of the second simulated host.
const LISTEN_IP: [u8; 4] = [127, 0, 0, 2];

struct Pair {
    world: World,
    runtime: ArcRuntime,
    observer: NodeHandle<Ledger>,
    /// Advertises `host:7000`.
    named: NodeHandle<Ledger>,
}

impl Pair {
    /// Runs a test in which the name initially resolves to `ip`.
    fn run(ip: [u8; 4], test: impl AsyncFnOnce(&Pair)) {
        with_world(1, async |world| {
            let [runtime, second] = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
            world.set_name("host", vec![ip.into()]);
            let observer = ledger(&runtime, ()).bind("127.0.0.1:7000").await.unwrap();
            let named =
                ledger(&second, "n1:7000").bind("127.0.0.2:7000").advertise("host:7000").await.unwrap();
            let pair = Pair { world: world.clone(), runtime, observer, named };
            test(&pair).await;
            stop([pair.named, pair.observer]).await;
        });
    }

    /// Points the name to `ip`, and returns the address that the observer knows after the next lookup.
    async fn repoint(&self, ip: [u8; 4]) -> IpAddr {
        self.world.set_name("host", vec![ip.into()]);
        self.world.sleep(LOOKUP).await;
        self.observed()
    }

    fn observed(&self) -> IpAddr {
        self.observer.view().member(self.named.id()).unwrap().address.ip()
    }
}

#[test]
fn members_learn_each_new_address_of_a_name() {
    Pair::run([10, 0, 0, 2], async |pair| {
        for ip in [[10, 0, 0, 22], [10, 0, 0, 23], [10, 0, 0, 2]] {
            assert_eq!(pair.repoint(ip).await, IpAddr::from(ip));
        }
    });
}

#[test]
fn closed_link_triggers_an_early_lookup() {
    Pair::run([10, 0, 0, 2], async |pair| {
        pair.world.sleep(LOOKUP).await;
        let visitor = ledger(&pair.runtime, SocketAddr::from((LISTEN_IP, 7000))).must_join().await.unwrap();
        pair.world.set_name("host", vec![[10, 0, 0, 22].into()]);
        visitor.stop().await.unwrap();
        pair.world.sleep(Duration::from_secs(2)).await;
        assert_eq!(pair.observed(), IpAddr::from([10, 0, 0, 22]));
    });
}

#[test]
fn name_that_falls_back_to_loopback_is_not_followed() {
    Pair::run([10, 0, 0, 2], async |pair| {
        assert_eq!(pair.repoint([127, 0, 1, 1]).await, IpAddr::from([10, 0, 0, 2]));
    });
}

#[test]
fn node_keeps_the_only_address_that_it_listens_on() {
    Pair::run(LISTEN_IP, async |pair| {
        assert_eq!(pair.repoint([10, 0, 0, 22]).await, IpAddr::from(LISTEN_IP))
    });
}

#[test]
fn set_address_overrides_the_name() {
    Pair::run([10, 0, 0, 2], async |pair| {
        pair.named.set_address(([10, 0, 0, 7], 7000).into()).unwrap();
        assert_eq!(pair.repoint([10, 0, 0, 22]).await, IpAddr::from([10, 0, 0, 7]));
    });
}
