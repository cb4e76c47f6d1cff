//! Tests that the writers of one `Kv` node take turns while its replica is slower than they are.

use devts::{Config, Result};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::nodes::Script;
use devts_fixtures::{SECOND, slow_one_way, try_with_world};
use devts_nodes::{Kv, KvHandle, RemoteKv};
use futures_util::future::{join_all, select};
use std::pin::pin;
use std::time::Duration;

const VALUE_BYTES: usize = 128 << 10;
/// The values per second that the link to the replica carries.
const CAPACITY: u64 = 25;

enum Writer {
    Local(KvHandle),
    Remote(RemoteKv),
}

impl Writer {
    async fn put(&self, key: &str, bytes: usize) -> Outcome {
        let is_written = match self {
            Writer::Local(kv) => kv.put(key, vec![0; bytes]).await.is_ok(),
            Writer::Remote(kv) => kv.put(key, vec![0; bytes]).await.is_ok(),
        };
        if is_written { Outcome::Served } else { Outcome::OtherError }
    }

    /// Keeps eight seconds' worth of writes in flight.
    async fn import(&self) {
        let write_forever = async |_| {
            loop {
                self.put("import", VALUE_BYTES).await;
            }
        };
        join_all((0..8 * CAPACITY).map(write_forever)).await;
    }
}

/// Returns the longest time of a small write beside an import. `choose` gets the node's own writer and two
/// clients, and returns the importer and the other writer.
fn slowest_write_beside_import(choose: fn([Writer; 3]) -> [Writer; 2]) -> Duration {
    try_with_world(1, async |world| {
        let mut config = Config::lan();
        config.outgoing = 64 << 10;
        config.engine.history = 1 << 20;
        let [one, two] = ["n1", "n2"].map(|name| world.machine(name));
        let node = devts::join((), Kv::default()).config(config.clone()).runtime(one.clone()).await?;
        devts::join(node.address(), Kv::default()).config(config).runtime(two.clone()).await?;
        let connect = async |name| -> Result<Writer> {
            let client = devts::join(node.address(), Script).runtime(world.machine(name)).guest().await?;
            Ok(Writer::Remote(RemoteKv::new(&client, node.id())))
        };
        let writers = [Writer::Local(node.clone().into()), connect("n3").await?, connect("n4").await?];
        let [importer, other] = choose(writers);
        world.apply(&slow_one_way(one.id(), two.id(), SECOND / 1000, Some(CAPACITY * VALUE_BYTES as u64)))?;
        let mut slowest = Duration::MAX;
        let few = async {
            world.sleep(2 * SECOND).await;
            slowest = offer(world, &[(4, 3)], async |_| other.put("small", 100).await).await.slowest_from(0);
        };
        let import = node.with_timeout(30 * SECOND, importer.import());
        select(pin!(few), pin!(import)).await;
        Result::Ok(slowest)
    })
}

#[test]
fn import_of_a_client_does_not_hold_up_another_client() {
    let slowest = slowest_write_beside_import(|[_, importer, client]| [importer, client]);
    assert!(slowest < SECOND, "{slowest:?}");
}

/// The slowest write takes 0.3 to 1.8 s, depending on the random seed. Behind the import, it would take 8 s.
#[test]
fn import_of_a_client_does_not_hold_up_the_writes_of_the_node() {
    let slowest = slowest_write_beside_import(|[own, importer, _]| [importer, own]);
    assert!(slowest < 2 * SECOND, "{slowest:?}");
}

#[test]
fn import_of_the_node_does_not_hold_up_a_client() {
    let slowest = slowest_write_beside_import(|[own, client, _]| [own, client]);
    assert!(slowest < SECOND, "{slowest:?}");
}
