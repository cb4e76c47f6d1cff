//! Tests what the probes and the peers make of a node whose handler does not return. Runs in virtual time.

use devts::sim::World;
use devts::{Context, Event, Node, NodeHandle, Process, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Waits for a database for this long.
#[derive(Serialize, Deserialize, Event)]
#[event("rooms.query", reply = ())]
struct Query(Duration);

struct Rooms;

#[devts::node("rooms")]
impl Node for Rooms {
    #[on]
    async fn query(&mut self, Query(time): Query, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }
}

struct Instance {
    node: NodeHandle<Rooms>,
    process: Process,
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
}

fn with_instances(test: impl AsyncFnOnce(&World, &[Instance]) -> Result) {
    let world = World::new(1);
    let scenario = async {
        let mut instances = Vec::new();
        for name in ["n0", "n1", "n2"] {
            let process = Process::new("n0:4000").with_runtime(world.machine(name));
            instances.push(Instance { node: process.join(Rooms).bind(4000).await?, process });
        }
        world.sleep(SECOND).await;
        test(&world, &instances).await
    };
    world.block_on(scenario).unwrap().unwrap();
}

#[test]
fn hung_node_is_not_ready_nor_picked_and_stops_serving_once_a_request_expires() {
    with_instances(async |world, instances| {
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
    with_instances(async |world, instances| {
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
