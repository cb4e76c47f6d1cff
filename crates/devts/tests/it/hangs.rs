//! Tests what the probes and the peers make of a node whose handler or disk hangs. Runs in virtual time.

use devts::sim::{Machine, World};
use devts::{Context, Event, Node, NodeHandle, Process, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The bytes that an fsync counts for on a simulated disk.
const FSYNC_BYTES: u64 = 4096;

/// Waits for a database for this long.
#[derive(Serialize, Deserialize, Event)]
#[event("rooms.query", reply = ())]
struct Query(Duration);

#[derive(Serialize, Deserialize, Event)]
#[event("rooms.opened")]
struct Opened;

struct Rooms;

#[devts::node("rooms")]
impl Node for Rooms {
    #[on]
    async fn query(&mut self, Query(time): Query, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }

    #[on]
    fn opened(&mut self, _: Opened) {}

    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }

    #[restore]
    fn restore(&mut self, _: u8) {}
}

struct Instance {
    node: NodeHandle<Rooms>,
    process: Process,
    host: Machine,
}

impl Instance {
    /// Returns whether it passes `can_serve` and `ready`.
    fn probes(&self) -> (bool, bool) {
        (self.process.can_serve().is_ok(), self.process.ready().is_ok())
    }

    /// Returns whether `pick_node` still chooses the other instance.
    fn picks(&self, other: &Instance) -> bool {
        (0..3).any(|_| self.node.pick_node(|_| true).unwrap().id == other.node.id())
    }

    /// Makes each fsync take about this many seconds, and starts one.
    fn write_slowly(&self, world: &World, seconds: u64) {
        self.host.disk().set_speed(Some(FSYNC_BYTES / seconds));
        let node = self.node.clone();
        world.spawn(async move { node.emit(Opened).await.unwrap() });
    }
}

fn with_instances(directory: Option<&str>, test: impl AsyncFnOnce(&World, &[Instance]) -> Result) {
    let world = World::new(1);
    let scenario = async {
        let mut instances = Vec::new();
        for name in ["n0", "n1", "n2"] {
            let host = world.machine(name);
            let process = Process::new("n0:4000").with_runtime(host.clone());
            let builder = process.join(Rooms).bind(4000);
            let node = match directory {
                Some(directory) => builder.data(directory).await?,
                None => builder.await?,
            };
            instances.push(Instance { node, process, host });
        }
        world.sleep(SECOND).await;
        test(&world, &instances).await
    };
    world.block_on(scenario).unwrap().unwrap();
}

#[test]
fn hung_node_is_not_ready_nor_picked_and_stops_serving_once_a_request_expires() {
    with_instances(None, async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        peer.node.send(hung.node.id(), Query(600 * SECOND)).await?;
        world.sleep(5 * SECOND).await;
        hung.process.ready()?;
        assert!(peer.picks(hung));
        world.sleep(15 * SECOND).await;
        assert_eq!(hung.probes(), (true, false));
        assert!(hung.process.ready().unwrap_err().to_string().contains("`rooms.query` has not returned"));

        assert!(peer.node.request(hung.node.id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        for _ in 0..55 {
            world.sleep(10 * SECOND).await;
            assert!(hung.probes() == (false, false) && !peer.picks(hung) && !hung.picks(hung));
        }
        world.sleep(30 * SECOND).await;
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        Ok(())
    });
}

#[test]
fn instances_keep_serving_if_most_of_them_hang() {
    with_instances(None, async |world, instances| {
        let caller = &instances[0].node;
        for hung in &instances[1..] {
            caller.send(hung.node.id(), Query(600 * SECOND)).await?;
            world.sleep(2 * SECOND).await;
        }
        for _ in 0..40 {
            for hung in &instances[1..] {
                assert!(caller.request(hung.node.id(), Query(Duration::ZERO)).await.is_err());
                assert!(instances.iter().all(|instance| instance.process.can_serve().is_ok()));
            }
        }
        assert!(instances[1..].iter().all(|hung| hung.process.ready().is_err()));
        Ok(())
    });
}

#[test]
fn node_whose_disk_hangs_fails_its_probes_until_the_write_completes() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        hung.write_slowly(world, 256);
        world.sleep(5 * SECOND).await;
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        world.sleep(8 * SECOND).await;
        assert_eq!(hung.probes(), (true, false));
        assert!(hung.process.ready().unwrap_err().to_string().contains("a write to its disk"));

        hung.host.disk().set_speed(None);
        for _ in 0..24 {
            world.sleep(10 * SECOND).await;
            assert!(hung.probes() == (false, false) && !peer.picks(hung) && peer.probes() == (true, true));
        }
        world.sleep(30 * SECOND).await;
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        Ok(())
    });
}

#[test]
fn instances_keep_serving_if_all_of_their_disks_hang() {
    with_instances(Some("rooms"), async |world, instances| {
        instances.iter().for_each(|instance| instance.write_slowly(world, 256));
        for _ in 0..200 {
            world.sleep(SECOND).await;
            assert!(instances.iter().all(|instance| instance.process.can_serve().is_ok()));
        }
        assert!(instances.iter().all(|instance| instance.process.ready().is_err()));
        Ok(())
    });
}

#[test]
fn disk_that_is_always_busy_does_not_hang() {
    with_instances(Some("rooms"), async |world, instances| {
        for _ in 0..60 {
            instances[0].write_slowly(world, 4);
            world.sleep(SECOND).await;
            assert_eq!(instances[0].probes(), (true, true));
        }
        Ok(())
    });
}

#[test]
fn second_hang_does_not_put_an_instance_back_into_service() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        peer.node.send(hung.node.id(), Query(600 * SECOND)).await?;
        world.sleep(SECOND).await;
        assert!(peer.node.request(hung.node.id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        world.sleep(20 * SECOND).await;
        hung.write_slowly(world, 256);
        for _ in 0..30 {
            assert_eq!(hung.probes(), (false, false));
            world.sleep(SECOND).await;
        }
        assert!(hung.process.ready().unwrap_err().to_string().contains("a write to its disk"));
        Ok(())
    });
}
