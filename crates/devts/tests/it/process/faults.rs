//! Processes on simulated machines, under crashes, partitions and key rotation.

use super::{Chat, Instance, until_fully_linked};
use crate::common::{ArcRuntime, seeds};
use devts::security::Keyring;
use devts::{Cluster, Process};
use devts_sim::{Fault, Machine, World};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

struct Service {
    machines: Vec<Machine>,
    instances: Vec<Instance>,
    keys: Keyring,
}

impl Service {
    /// Starts instances at the same time, and waits until all their nodes are linked.
    async fn start(world: &World, key: &str, instances: usize) -> Service {
        let machines: Vec<Machine> =
            (1..=instances).map(|number| world.machine(&format!("n{number}"))).collect();
        let addresses: Vec<String> =
            machines.iter().map(|machine| format!("{}:2233", machine.ip())).collect();
        let keys: Keyring = key.parse().unwrap();
        let start = |(machine, address): (&Machine, &String)| {
            let machine = machine.clone();
            let address = address.clone();
            let keys = keys.clone();
            Instance::start(Process::new(&addresses), move |first| {
                first.runtime(machine).bind(address).expect(instances).security(keys)
            })
        };
        let instances = join_all(machines.iter().zip(&addresses).map(start)).await;
        let service = Service { machines, instances, keys };
        service.until_fully_linked().await;
        service
    }

    /// Adds nodes until each process has `nodes` of them.
    async fn grow_to(&self, world: &World, nodes: usize) {
        for instance in &self.instances {
            for _ in 3..nodes {
                instance.process.join(Chat).await.unwrap();
            }
        }
        world.sleep(Duration::from_secs(3)).await;
    }

    fn nodes(&self) -> Vec<&Cluster> {
        self.instances.iter().flat_map(Instance::nodes).collect()
    }

    async fn until_fully_linked(&self) {
        let runtime: ArcRuntime = Arc::new(self.machines[0].clone());
        until_fully_linked(&runtime, &self.nodes()).await;
    }
}

fn simulate(test: impl AsyncFn(&World, Service, &str)) {
    simulate_instances(3, test);
}

fn simulate_instances(instances: usize, test: impl AsyncFn(&World, Service, &str)) {
    let key = Keyring::generate().unwrap();
    for seed in seeds() {
        eprintln!("random seed {seed}");
        let world = World::new(seed);
        world
            .block_on(async { test(&world, Service::start(&world, &key, instances).await, &key).await })
            .unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn killed_process_is_out_of_all_views_within_100_ms() {
    // With nine members each node observes all others. With more, removals reassign the observers.
    for nodes_per_process in [3, 5] {
        simulate(async |world, service, _| {
            service.grow_to(world, nodes_per_process).await;
            world.apply(&Fault::Kill { node: service.machines[2].id() }).unwrap();
            world.sleep(Duration::from_millis(100)).await;
            let sizes: Vec<usize> = service.nodes()[..6].iter().map(|node| node.view().len()).collect();
            assert_eq!(sizes, [2 * nodes_per_process; 6]);
        });
    }
}

/// Each node waits a second for a peer to close its end of their stream.
#[test]
fn nodes_of_a_stopping_process_close_their_streams_at_the_same_time() {
    simulate(async |world, service, _| {
        service.grow_to(world, 5).await;
        world.apply(&Fault::Pause { node: service.machines[2].id(), time: Duration::from_secs(60) }).unwrap();
        let started = world.now();
        service.instances[0].process.stop().await.unwrap();
        let took = world.now() - started;
        assert!(took < Duration::from_millis(1500), "{took:?}");
    });
}

#[test]
fn tasks_of_a_node_end_before_the_nodes_that_it_uses_stop() {
    simulate(async |world, service, _| {
        let instance = &service.instances[0];
        let user = instance.process.join(Chat).await.unwrap();
        let node = Cluster::clone(&user);
        let used = instance.nodes()[0].clone();
        user.spawn(async move {
            while used.stats().await.is_ok() {
                node.sleep(Duration::from_millis(10)).await;
            }
            node.stop_with_error("the node that it uses has stopped");
        });
        world.sleep(Duration::from_secs(3)).await;
        world.apply(&Fault::Pause { node: service.machines[2].id(), time: Duration::from_secs(60) }).unwrap();
        instance.process.stop().await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn processes_that_are_killed_together_are_out_of_all_views_within_500_ms() {
    for (instances, killed) in [(3, 2), (5, 2), (5, 3)] {
        simulate_instances(instances, async |world, service, _| {
            world.sleep(Duration::from_secs(3)).await; // a link that is lost sooner is redialled with backoff
            for machine in &service.machines[instances - killed..] {
                world.apply(&Fault::kill(machine.id())).unwrap();
            }
            world.sleep(Duration::from_millis(500)).await;
            let survivors = 3 * (instances - killed);
            let sizes: Vec<usize> =
                service.nodes()[..survivors].iter().map(|node| node.view().len()).collect();
            assert_eq!(sizes, vec![survivors; survivors], "{killed} of {instances} were killed");
        });
    }
}

#[test]
#[ignore = "slow"]
fn kill_does_not_remove_a_process_that_one_other_process_still_hears() {
    simulate_instances(4, async |world, service, _| {
        let machine = |index: usize| service.machines[index].id();
        world.apply(&Fault::partition(machine(0), machine(1))).unwrap();
        world.sleep(Duration::from_secs(2)).await;
        world.apply(&Fault::kill(machine(3))).unwrap();
        world.sleep(Duration::from_secs(6)).await;
        for node in &service.nodes()[..9] {
            assert_eq!((node.view().len(), node.counted().engine.failed), (9, 3));
        }
    });
}

#[test]
#[ignore = "slow"]
fn process_that_one_other_process_still_hears_stays_in_all_views() {
    simulate(async |world, service, _| {
        service.grow_to(world, 5).await;
        let [from, to] = [0, 1].map(|machine| service.machines[machine].id().into());
        world.apply(&Fault::Cut { from, to, both: true }).unwrap();
        world.sleep(Duration::from_secs(8)).await;
        for node in service.nodes() {
            assert_eq!((node.view().len(), node.counted().engine.failed), (15, 0));
        }
    });
}

#[test]
#[ignore = "slow"]
fn isolated_process_keeps_its_own_nodes_and_rejoins() {
    simulate(async |world, service, _| {
        for other in [1, 2] {
            let [from, to] = [0, other].map(|machine| service.machines[machine].id().into());
            world.apply(&Fault::Cut { from, to, both: true }).unwrap();
        }
        world.sleep(Duration::from_secs(10)).await;
        let sizes: Vec<usize> = service.nodes().iter().map(|node| node.view().len()).collect();
        assert_eq!(sizes, [3, 3, 3, 6, 6, 6, 6, 6, 6]);
        world.apply(&Fault::Heal).unwrap();
        service.until_fully_linked().await;
        for node in service.instances[0].nodes() {
            assert_eq!(node.counted().engine.failed, 6, "a node never removes the nodes of its own process");
        }
    });
}

#[test]
#[ignore = "slow"]
fn key_rotation_closes_and_restores_handed_over_links() {
    simulate(async |world, service, old| {
        let new = Keyring::generate().unwrap();
        let opened = || service.instances[0].ledger.counted().engine.links_up;
        let before = opened();
        for keys in [format!("{old},{new}"), format!("{new},{old}"), new] {
            service.keys.replace(&keys).unwrap();
            world.sleep(Duration::from_secs(3)).await;
        }
        service.until_fully_linked().await;
        assert!(opened() >= before + 8, "each link that used the old key is replaced");
        for node in service.nodes() {
            assert_eq!(node.counted().engine.failed, 0);
        }
    });
}

#[test]
fn last_node_leaves_no_task_or_socket_behind() {
    simulate(async |world, service, _| {
        // Each instance stops its nodes in a different order.
        let [a, b, c] = &service.instances[..] else { unreachable!() };
        a.cache.stop().await.unwrap();
        b.chat.stop().await.unwrap();
        c.ledger.stop().await.unwrap();
        for instance in &service.instances {
            instance.process.stop().await.unwrap();
        }
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(world.left(), Default::default());
    });
}
