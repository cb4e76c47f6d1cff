//! Routine operations stop no node, and a partition after them leaves only its majority serving.
//!
//! Each random seed draws restarts, replacements and scaling steps, one after another. Some nodes begin
//! without the rule, as those of 0.1.6 do, and get it at their next start.

use super::replicas::{Replicas, Settings};
use devts::sim::{Fault, World};
use devts_fixtures::{SECOND, with_world};

const STEPS: usize = 14;
const MAX_NODES: usize = 7;

struct Operator<'a> {
    world: &'a World,
    replicas: Replicas,
    running: Vec<usize>,
}

fn below(world: &World, bound: usize) -> usize {
    (world.random() % bound as u64) as usize
}

impl Operator<'_> {
    /// Waits until a node serves, as a platform does before it takes the next step.
    async fn await_serving(&self, node: usize) {
        for _ in 0..600 {
            if self.replicas.serves(node) {
                return;
            }
            self.world.sleep(SECOND / 10).await;
        }
        panic!("node {node} does not serve: {:?}", self.replicas.stops.get());
    }

    async fn start(&mut self, node: usize, has_empty_disk: bool) {
        self.replicas.settings.with(|settings| settings.without_rule.remove(&node));
        let cluster = &self.replicas.cluster;
        if has_empty_disk { cluster.replace(node) } else { cluster.start(node) }.unwrap();
        self.running.push(node);
        self.await_serving(node).await;
    }

    async fn add_node(&mut self) {
        let free = (0..=MAX_NODES).find(|node| !self.running.contains(node)).unwrap();
        let has_empty_disk = below(self.world, 2) == 0;
        self.start(free, has_empty_disk).await;
    }

    async fn stop_any(&mut self) -> usize {
        let node = self.running.remove(below(self.world, self.running.len()));
        self.replicas.stop(node).await;
        node
    }

    /// Crashes and replaces a node. Two crashes within the detection time would look like a partition.
    async fn crash_any(&mut self, has_empty_disk: bool) {
        self.replicas.wait(8).await;
        let node = self.running.remove(below(self.world, self.running.len()));
        let machine = self.replicas.cluster.machine(node).unwrap().id();
        let fault = [Fault::kill(machine), Fault::power_off(machine)][below(self.world, 2)].clone();
        self.replicas.cluster.apply(&fault).unwrap();
        self.replicas.wait([0, 0, 3, 30][below(self.world, 4)]).await;
        self.start(node, has_empty_disk).await;
        self.replicas.wait(8).await;
    }

    async fn take_step(&mut self) {
        let len = self.running.len();
        let step = below(self.world, 7);
        eprintln!("{:?}: step {step} with {:?}", self.world.now(), self.running);
        match step {
            0 | 1 if len > 1 => {
                let node = self.stop_any().await;
                self.start(node, step == 1).await;
            }
            2 | 3 if len > 1 => self.crash_any(step == 3).await,
            4 if len > 1 => _ = self.stop_any().await,
            5 => {
                self.add_node().await;
                self.stop_any().await;
            }
            _ if len < MAX_NODES => self.add_node().await,
            _ => {}
        }
        self.replicas.wait([0, 0, 1, 20][below(self.world, 4)]).await;
    }

    async fn check_partition(&mut self) {
        for node in self.replicas.settings.get().without_rule {
            if self.running.contains(&node) {
                self.running.retain(|other| *other != node);
                self.replicas.stop(node).await;
                self.start(node, false).await;
            }
        }
        self.running.sort_unstable();
        self.replicas.assert_only_serving(&self.running, 10).await;
        self.replicas.assert_no_stops();
        if self.running.len() >= 3 {
            let (majority, minority) = self.running.split_at(self.running.len() / 2 + 1);
            self.replicas.cut_off([majority, minority][below(self.world, 2)]);
            self.replicas.assert_only_serving(majority, 40).await;
        }
    }
}

#[test]
#[ignore = "slow"]
fn routine_operations_stop_no_node() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let seeds = number("DEVTS_SEED").map_or(0..number("DEVTS_SIM_RUNS").unwrap_or(30), |seed| seed..seed + 1);
    for seed in seeds {
        eprintln!("replay: DEVTS_SEED={seed} cargo test -p devts --test it routine_op -- --include-ignored");
        with_world(seed, async |world| {
            let len = 2 + below(world, 4);
            let without_rule = (0..len).filter(|_| seed % 2 == 1 && below(world, 3) > 0).collect();
            let settings =
                Settings { expect: [3, 3, 5][below(world, 3)], without_rule, ..Settings::default() };
            let replicas = Replicas::start_with(world, len, settings).await;
            let mut operator = Operator { world, replicas, running: Vec::from_iter(0..len) };
            for _ in 0..STEPS {
                operator.take_step().await;
            }
            operator.check_partition().await;
        });
    }
}
