//! Counts the bytes that instances send each other for a session write, including gossip and heartbeats.

use devts::sim::host::{Mode, What};
use devts::sim::{Settings, SimCluster, World};
use devts::{Config, Node, Result};
use devts_fixtures::SECOND;
use devts_nodes::sessions::SessionStore;
use devts_nodes::{Hub, Kv, KvHandle, KvInfo};
use std::sync::Arc;
use tower_sessions::Session;

const WRITES_PER_SECOND: u32 = 100;
/// The size of the data of a session.
const SESSION_BYTES: usize = 180;

/// The user's node, which is joined without `events_from`.
struct App(KvHandle);

#[devts::node("app")]
impl Node for App {}

/// Instances that each run a `Kv`, a `Hub` and an [`App`].
struct Service {
    world: World,
    maps: Vec<KvHandle>,
}

fn with_service<R>(instances: usize, full_mesh: usize, test: impl AsyncFnOnce(Service) -> Result<R>) -> R {
    let world = World::with(1, Settings::default(), Mode::keep());
    let cluster = SimCluster::of_processes(&world, instances, move |process, _| async move {
        let mut config = Config::lan();
        config.engine.full_mesh = full_mesh;
        let kv = process.join(Kv::default()).config(config).await?;
        process.join(Hub::default()).await?;
        Ok(process.join(App(kv.into())))
    });
    let run = async {
        (0..instances).try_for_each(|at| cluster.start(at))?;
        while cluster.running().len() < instances {
            assert!(world.now() < 60 * SECOND, "the instances do not start: {:?}", cluster.broken());
            world.sleep(SECOND).await;
        }
        world.sleep(SECOND).await;
        let mut maps = Vec::new();
        for node in cluster.running() {
            maps.push(node.with(|app, _| app.0.clone()).await?);
        }
        test(Service { world: world.clone(), maps }).await
    };
    world.block_on(run).unwrap().unwrap()
}

impl Service {
    /// Returns the number of bytes that instances have sent to other instances.
    fn bytes_sent(&self) -> usize {
        let len = |what: &What| match what {
            What::Write { machine, to, len, .. } if machine != to => *len as usize,
            _ => 0,
        };
        self.world.trace(|trace| trace.lines().map(|line| len(&line.what)).sum())
    }

    /// Logs users in on all instances in turn. Returns the bytes per login and instance.
    async fn log_in_for(&self, seconds: u32) -> Result<usize> {
        let logins = (seconds * WRITES_PER_SECOND) as usize;
        let before = self.bytes_sent();
        for kv in self.maps.iter().cycle().take(logins) {
            let pause = self.world.sleep(SECOND / WRITES_PER_SECOND);
            let session = Session::new(None, Arc::new(SessionStore::new(kv.clone())), None);
            session.insert("user", "x".repeat(SESSION_BYTES)).await?;
            session.save().await?;
            pause.await;
        }
        Ok((self.bytes_sent() - before) / logins / self.maps.len())
    }

    /// Asserts that every `Kv` sees the current digest of every other, in both ways of reading it.
    async fn assert_digests_are_current(&self) -> Result {
        let read = |kv: &mut Kv| KvInfo { entries: kv.store().entries() as u64, digest: kv.store().digest() };
        let expected = self.maps[0].node().with(move |kv, _| read(kv)).await?;
        for reader in &self.maps {
            for member in reader.node().view().iter().filter(|member| member.kind == "kv") {
                assert_eq!((member.info(), member.status()), (Ok(expected), Ok(Some(expected))));
            }
        }
        Ok(())
    }
}

/// Returns the bytes per login and instance under a steady load, after which the digests must converge.
fn cost_of_a_login(instances: usize, full_mesh: usize) -> usize {
    with_service(instances, full_mesh, async |service| {
        // The first events of each emitter build its broadcast tree.
        service.log_in_for(1).await?;
        let cost = service.log_in_for(2).await?;
        service.world.sleep(3 * SECOND).await;
        service.assert_digests_are_current().await?;
        Ok(cost)
    })
}

#[test]
fn login_costs_half_a_kilobyte_per_instance() {
    let cost = cost_of_a_login(3, 64);
    assert!((200..=400).contains(&cost), "{cost} bytes");
}

#[test]
#[ignore = "slow"]
fn login_costs_half_a_kilobyte_per_instance_in_a_large_mesh() {
    let cost = cost_of_a_login(16, 64);
    assert!((200..=560).contains(&cost), "{cost} bytes");
}

#[test]
#[ignore = "slow"]
fn cost_of_a_login_per_instance_hardly_grows_beyond_a_full_mesh() {
    let [small, large] = [10, 20].map(|instances| cost_of_a_login(instances, 9));
    assert!(large <= 1300 && large <= small * 6 / 5, "{small} and {large} bytes");
}
