//! Tests that the first nodes of a kind never wait for each other's snapshots in a cycle. Each joins through
//! an earlier node of its own process, so their sponsors list different donors.

use devts::sim::{Fault, MachineId, Place, SimCluster, World};
use devts::{Builder, Event, Node, Process, Result};
use devts_fixtures::{Operate, SECOND};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The time from the start of the processes until their later nodes join.
const FORMATION: Duration = Duration::from_secs(4);

struct First;

#[devts::node("first")]
impl Node for First {}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("later.added")]
struct Added;

struct Later(u64);

#[devts::node("later")]
impl Node for Later {
    #[on]
    fn added(&mut self, _: Added) {
        self.0 += 1;
    }
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.0
    }
    #[restore]
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

/// Processes whose later nodes all join within a few gossip rounds.
struct Processes {
    world: World,
    cluster: SimCluster<Later>,
    /// When the processes were last started, in milliseconds.
    started: Arc<AtomicU64>,
}

impl Processes {
    /// `directory` names the data directory of a later node, if it has one.
    fn new(seed: u64, count: usize, directory: fn(&Place) -> Option<String>) -> Processes {
        let world = World::new(seed);
        let started = Arc::new(AtomicU64::new(0));
        let spread_millis = [10, 30, 60, 150][(world.random() % 4) as usize];
        let shared = (world.clone(), started.clone());
        let cluster = SimCluster::of_processes(&world, count, move |process, place| {
            let (world, started) = shared.clone();
            let at =
                FORMATION + Duration::from_millis(started.load(Relaxed) + world.random() % spread_millis);
            join_later(process, directory(&place), world, at)
        });
        Processes { world, cluster, started }
    }

    async fn start_all(&self) -> Result {
        self.started.store(self.world.now().as_millis() as u64, Relaxed);
        self.cluster.start_together(0..self.cluster.len(), FORMATION + 3 * SECOND).await;
        Ok(())
    }

    fn kill_all(&self) -> Result {
        Ok((0..self.cluster.len()).try_for_each(|node| self.cluster.apply(&Fault::kill(MachineId(node))))?)
    }
}

async fn join_later(
    process: Process,
    directory: Option<String>,
    world: World,
    at: Duration,
) -> Result<Builder<Later>> {
    let first = process.join(First).await?;
    first.sleep(at.saturating_sub(world.now())).await;
    let later = process.join(Later(0));
    Ok(match directory {
        Some(name) => later.data(process.path(&name)?),
        None => later,
    })
}

/// A cycle needs an unlucky timing, so each random seed of the test suite stands for several runs.
fn runs() -> impl Iterator<Item = (u64, usize)> {
    (0..10 * crate::common::seeds().end).map(|seed| (seed, 3 + (seed % 5) as usize))
}

#[test]
#[ignore = "slow"]
fn first_nodes_of_a_kind_all_join_with_and_without_data_directories() {
    for (seed, count) in runs() {
        let directory: fn(&Place) -> _ = if seed % 2 == 0 { |_| Some("later".into()) } else { |_| None };
        let processes = Processes::new(seed, count, directory);
        processes.world.block_on(processes.start_all()).unwrap().unwrap();
        assert_eq!(processes.cluster.running().len(), count, "random seed {seed}");
        processes.kill_all().unwrap();
    }
}

/// The nodes with the lowest ids lose their disks, so they are the ones that stop waiting for other joiners.
#[test]
#[ignore = "slow"]
fn joiners_without_a_state_get_the_one_that_other_joiners_have_recovered() {
    for (seed, count) in runs() {
        let directory =
            |place: &Place| Some(format!("later-{}", if place.node() < 2 { place.start() } else { 0 }));
        let processes = Processes::new(seed, count, directory);
        let outcome = processes.world.block_on(async {
            processes.start_all().await?;
            for node in processes.cluster.running() {
                node.emit(Added).include_self().await?;
            }
            processes.world.sleep(SECOND).await;
            processes.kill_all()?;
            processes.start_all().await?;
            for node in 0..count {
                let node = processes.cluster.node(node).unwrap_or_else(|| panic!("random seed {seed}"));
                assert_eq!(node.with(|later, _| later.0).await?, count as u64, "random seed {seed}");
            }
            processes.kill_all()
        });
        outcome.unwrap().unwrap();
    }
}
