//! Tests that one party cannot use up a limit that it shares with others. Runs in virtual time.

use devts::__private::backup::{BackupRequest, BackupResponse};
use devts::rt::Runtime;
use devts::security::Keyring;
use devts::sim::World;
use devts::{Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};

struct Counter(u8);

#[devts::node("counter")]
impl Node for Counter {
    #[snapshot]
    fn snapshot(&self) -> u8 {
        self.0
    }

    #[restore]
    fn restore(&mut self, count: u8) {
        self.0 = count;
    }
}

async fn join(world: &World, name: &str) -> NodeHandle<Counter> {
    let key = Keyring::encode_key(std::array::from_fn(|at| at as u8)).unwrap();
    let builder = devts::join("n1:4000", Counter(0)).security(key.parse::<Keyring>().unwrap());
    let builder = if name == "n1" { builder } else { builder.must_join() };
    builder.runtime(world.machine(name)).bind(4000).await.unwrap()
}

/// Runs a test with a server, a busy node and a quiet node.
fn with_three_nodes(test: impl AsyncFnOnce([NodeHandle<Counter>; 3])) {
    with_world(1, async |world| {
        let nodes = [join(world, "n1").await, join(world, "n2").await, join(world, "n3").await];
        world.sleep(SECOND).await;
        test(nodes).await;
    });
}

#[test]
fn diagnostic_queries_succeed_beside_a_member_that_polls() {
    with_three_nodes(async |[server, busy, quiet]| {
        let to = server.id();
        let poller = busy.clone();
        busy.spawn(async move {
            loop {
                _ = poller.nodes_of(to).await;
            }
        });
        for _ in 0..20 {
            quiet.sleep(SECOND / 7).await;
            quiet.nodes_of(to).await.unwrap();
        }
    });
}

#[test]
fn backup_transfers_of_one_node_do_not_abort_that_of_another() {
    with_three_nodes(async |[server, busy, quiet]| {
        let created = quiet.request(server.id(), BackupRequest::Create).await.unwrap();
        let BackupResponse::Transfer { transfer, .. } = created else { panic!("{created:?}") };
        for _ in 0..10 {
            busy.request(server.id(), BackupRequest::Create).await.unwrap();
        }
        quiet.request(server.id(), BackupRequest::Write { transfer, piece: vec![1].into() }).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn nodes_join_beside_an_address_that_exceeds_the_handshake_rate() {
    with_world(1, async |world| {
        let first = join(world, "n1").await;
        let address = first.address();
        let busy = world.machine("n2");
        let dialler = busy.clone();
        busy.spawn(Box::pin(async move {
            loop {
                for _ in 0..2 {
                    let connect = dialler.transport().connect(address);
                    dialler.spawn(Box::pin(async move { _ = connect.await }));
                }
                dialler.sleep(SECOND / 1000).await;
            }
        }));
        world.sleep(3 * SECOND).await;
        let mut joined = Vec::new();
        for name in ["n3", "n4", "n5", "n6", "n7", "n8"] {
            world.sleep(SECOND / 7).await;
            let start = first.now();
            joined.push(join(world, name).await);
            assert!(first.now() - start < SECOND / 10, "{name}: {:?}", first.now() - start);
        }
    });
}
