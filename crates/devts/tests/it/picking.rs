//! Tests that `pick_node` distributes picks evenly and prefers members that can serve requests. Runs in
//! virtual time.

use devts::sim::{Machine, World};
use devts::{Builder, Context, Event, Node, NodeHandle, NodeId, Result};
use devts_fixtures::{SECOND, with_world};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("service.tick")]
struct Tick;

/// A node whose `joined` and `stopping` hooks take the given time.
struct Service(Duration);

#[devts::node("service")]
impl Node for Service {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        cx.sleep(self.0).await;
        Ok(())
    }
    async fn stopping(&mut self, cx: &mut Context<Self>) {
        cx.sleep(self.0).await;
    }
    #[on]
    fn tick(&mut self, _: Tick) {}
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }
    #[restore]
    fn restore(&mut self, _: u8) {}
}

fn service(machine: Machine, delay: Duration) -> Builder<Service> {
    devts::join("n0:4000", Service(delay)).runtime(machine).bind(4000)
}

async fn services(world: &World, count: usize) -> Vec<NodeHandle<Service>> {
    let mut nodes = Vec::new();
    for number in 0..count {
        nodes.push(service(world.machine(&format!("n{number}")), Duration::ZERO).await.unwrap());
    }
    world.sleep(SECOND).await;
    nodes
}

/// Counts how often each member was picked.
fn shares(picks: impl IntoIterator<Item = NodeId>) -> Vec<usize> {
    let mut shares = BTreeMap::new();
    picks.into_iter().for_each(|id| *shares.entry(id).or_default() += 1);
    shares.into_values().collect()
}

#[test]
fn interleaved_picks_each_rotate_through_their_own_members() {
    with_world(1, async |world| {
        let nodes = services(world, 4).await;
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id()).collect();
        let pick = |among: &[NodeId]| nodes[0].pick_node(|member| among.contains(&member.id)).unwrap().id;
        let elsewhere = || nodes[0].pick_node(|member| ids[..2].contains(&member.id)).unwrap().id;
        let round = |_| [pick(&ids[..2]), pick(&ids[2..]), pick(&ids), elsewhere()];
        let rounds: Vec<[NodeId; 4]> = (0..100).map(round).collect();
        let shares = [0, 1, 2, 3].map(|call| shares(rounds.iter().map(|round| round[call])));
        assert_eq!(shares, [vec![50; 2], vec![50; 2], vec![25; 4], vec![50; 2]]);
        assert_eq!(nodes[0].pick_node(|_| false), None);
    });
}

/// On its second start the node has a persisted state, so it is a ready donor before its `joined` hook has
/// run.
#[test]
fn starting_or_stopping_members_are_picked_only_as_a_last_resort() {
    with_world(1, async |world| {
        let nodes = services(world, 2).await;
        let machine = world.machine("slow");
        let picked = || shares((0..6).map(|_| nodes[0].pick_node(|_| true).unwrap().id));
        let assert_skipped = async || {
            world.sleep(SECOND).await;
            assert_eq!((nodes[0].view().len(), picked()), (3, vec![3, 3]));
            assert!(nodes[0].pick_node(|member| nodes.iter().all(|node| node.id() != member.id)).is_some());
        };
        for _ in 0..2 {
            let starting = service(machine.clone(), 2 * SECOND).data("service").into_future();
            let slow = join(starting, assert_skipped()).await.0.unwrap();
            slow.emit(Tick).await.unwrap();
            world.sleep(SECOND).await;
            assert_eq!(picked(), [2, 2, 2]);
            join(slow.stop(), assert_skipped()).await.0.unwrap();
        }
    });
}
