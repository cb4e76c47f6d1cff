//! Tests of backing up and restoring the states of users' nodes.

use devts::settings::OnMinority;
use devts::sim::{Fault, MachineId, Shared, SimCluster, World};
use devts::{Config, Event, Node, NodeHandle, Result};
use devts_fixtures::SECOND;
use devts_nodes::backup::{Backup, BackupError, Backups};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("words.add")]
struct Add(String);

/// A sorted list, in which an event that is applied twice shows.
#[derive(Default)]
struct Words<const MERGES: bool>(Vec<String>);

macro_rules! words {
    ($merges:literal, $($hook:tt)*) => {
        #[devts::node("words")]
        impl Node for Words<$merges> {
            #[on]
            fn on_add(&mut self, Add(word): Add) {
                self.0.push(word);
                self.0.sort();
            }

            // The number keeps the initial state from being all zeros.
            #[snapshot]
            fn snapshot(&self) -> (u8, Vec<String>) {
                (7, self.0.clone())
            }

            #[restore]
            fn restore(&mut self, state: (u8, Vec<String>)) {
                self.0 = state.1;
            }

            $($hook)*
        }
    };
}
words!(false,);
words!(
    true,
    #[merge]
    fn merge(&mut self, state: (u8, Vec<String>)) {
        self.0.extend(state.1);
        self.0.sort();
        self.0.dedup();
    }
);

/// Another program's node of the same kind.
struct Number(u64);

#[devts::node("words")]
impl Node for Number {
    #[snapshot(in_background)]
    fn snapshot(&self) -> u64 {
        self.0
    }

    #[restore(in_steps)]
    fn restore(&mut self, number: u64) -> Option<u64> {
        self.0 = number;
        None
    }
}

/// The release after `Number`.
struct WideNumber(u128);

#[devts::node("words")]
impl Node for WideNumber {
    #[snapshot]
    fn snapshot(&self) -> u128 {
        self.0
    }

    #[restore(version = 2, from(1 = u64))]
    fn restore(&mut self, number: u128) {
        self.0 = number;
    }
}

/// Counts its gaps, of which a restore of another kind must cause none.
struct Bystander(Shared<u32>);

#[devts::node("bystander")]
impl Node for Bystander {
    async fn gap(&mut self, _: devts::handlers::Gap, _: &mut devts::Context<Self>) {
        self.0.set(self.0.get() + 1);
    }
}

struct Service<const MERGES: bool>
where
    Words<MERGES>: Node,
{
    cluster: SimCluster<Bystander>,
    nodes: Vec<Shared<Option<NodeHandle<Words<MERGES>>>>>,
    gaps: Shared<u32>,
}

impl<const MERGES: bool> Service<MERGES>
where
    Words<MERGES>: Node,
{
    fn run(seed: u64, instances: usize, test: impl AsyncFnOnce(&Self) -> Result) {
        let world = World::new(seed);
        let nodes: Vec<_> = (0..instances).map(|_| Shared::new(None)).collect();
        let gaps = Shared::new(0);
        let shared = (nodes.clone(), gaps.clone());
        let cluster = SimCluster::of_processes(&world, instances, move |process, place| {
            let (nodes, gaps) = shared.clone();
            async move {
                let mut config = Config::default();
                config.engine.max_message = 4096;
                config.engine.forget_after = 100 * SECOND;
                let words = process.join(Words::default()).config(config).name("a");
                // Several tests need a replica that keeps its outdated state running in a minority.
                let words = words.on_minority(OnMinority::Continue);
                nodes[place.node()].set(Some(words.data(process.path("words")?).await?));
                Ok(process.join(Bystander(gaps)))
            }
        });
        let service = Service { cluster, nodes, gaps };
        let run = async {
            service.start(0..instances).await?;
            test(&service).await
        };
        world.block_on(run).unwrap().unwrap();
    }

    async fn start(&self, instances: Range<usize>) -> Result {
        instances.clone().try_for_each(|at| self.cluster.start(at))?;
        for _ in 0..60_000 {
            if instances.clone().all(|at| self.cluster.node(at).is_some()) {
                return Ok(());
            }
            self.sleep(SECOND / 1000).await;
        }
        panic!("the instances have not started");
    }

    async fn sleep(&self, time: Duration) {
        self.cluster.world().sleep(time).await;
    }

    fn power_off(&self, mut instances: Range<usize>) -> Result {
        Ok(instances.try_for_each(|at| self.cluster.apply(&Fault::PowerOff { node: MachineId(at) }))?)
    }

    fn merges(&self) -> bool {
        MERGES
    }

    fn cut(&self, from: Range<usize>, to: Range<usize>) -> Result {
        let cut =
            Fault::Cut { from: from.map(MachineId).collect(), to: to.map(MachineId).collect(), both: true };
        Ok(self.cluster.apply(&cut)?)
    }

    fn wipe(&self, instances: Range<usize>) -> Result {
        for disk in instances.map(|at| self.cluster.machine(at).unwrap().disk()) {
            disk.list().iter().try_for_each(|name| disk.remove(name))?;
        }
        Ok(())
    }

    fn node(&self, at: usize) -> NodeHandle<Words<MERGES>> {
        self.nodes[at].get().unwrap()
    }

    fn backups(&self) -> Backups {
        Backups::new(&self.node(0))
    }

    async fn add(&self, at: usize, word: &str) -> Result {
        Ok(self.node(at).emit(Add(word.into())).include_self().await?)
    }

    async fn words(&self, at: usize) -> Vec<String> {
        self.node(at).with(|words, _| words.0.clone()).await.unwrap()
    }

    async fn assert_everywhere(&self, expected: &[&str]) {
        for at in (0..self.nodes.len()).rev() {
            assert_eq!(self.words(at).await, expected, "instance {at}");
        }
    }
}

/// Runs a test on nodes without and with a `merge` hook.
macro_rules! with_both_nodes {
    ($seed:expr, $instances:expr, $test:expr) => {
        Service::<false>::run($seed, $instances, $test);
        Service::<true>::run($seed, $instances, $test);
    };
}

#[test]
#[ignore = "slow"]
fn state_larger_than_a_message_is_restored_durably_on_new_machines() {
    for count in [1, 3, 5] {
        with_both_nodes!(1, count, async |service| {
            let words = ["a", "b", "c", "d"].map(|letter| letter.repeat(3000));
            for word in &words {
                service.add(count - 1, word).await?;
            }
            let backup = Backup::from_bytes(service.backups().take().await?.into_bytes())?;
            assert!(backup.to_string().starts_with("contains words#a: the state"), "{backup}");
            assert_eq!(backup.omitted().len(), 1, "{backup}");
            service.power_off(0..count)?;
            service.wipe(0..count)?;
            service.start(0..count).await?;

            assert_eq!(service.backups().restore(&backup).await?.to_string(), "restored words#a");
            service.power_off(0..count)?;
            service.start(0..count).await?;
            service.sleep(20 * SECOND).await;
            service.assert_everywhere(&words.each_ref().map(String::as_str)).await;
            assert_eq!(service.gaps.get(), 0);
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn replica_that_was_down_has_the_backup_when_it_has_joined() {
    for absence in [SECOND, 300 * SECOND] {
        with_both_nodes!(1, 3, async |service| {
            service.add(2, "good").await?;
            let backup = service.backups().take().await?;
            service.add(2, "bad").await?;
            service.sleep(SECOND).await;
            service.power_off(2..3)?;
            service.backups().replace(&backup).await?;
            service.sleep(absence).await;
            service.start(2..3).await?;
            service.assert_everywhere(&["good"]).await;
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn discarded_data_does_not_return_from_a_long_partition() {
    with_both_nodes!(1, 3, async |service| {
        service.add(0, "good").await?;
        let backup = service.backups().take().await?;
        service.add(2, "bad").await?;
        service.sleep(SECOND).await;
        service.cut(0..2, 2..3)?;
        service.sleep(20 * SECOND).await;
        service.backups().replace(&backup).await?;
        service.add(0, "left").await?;
        service.add(2, "right").await?;
        service.sleep(300 * SECOND).await;
        service.cluster.heal();
        service.sleep(90 * SECOND).await;
        service.assert_everywhere(&["good", "left", "right"]).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn old_disk_does_not_repeat_the_events_in_the_backup() {
    with_both_nodes!(1, 3, async |service| {
        service.add(2, "once").await?;
        let backup = service.backups().take().await?;
        service.sleep(SECOND).await;
        service.power_off(0..3)?;
        service.wipe(0..2)?;
        service.start(0..2).await?;
        service.backups().restore(&backup).await?;
        service.start(2..3).await?;
        service.sleep(20 * SECOND).await;
        service.assert_everywhere(&["once"]).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn replicas_agree_after_a_restore_under_writes_and_starvation() {
    for seed in 0..3 {
        with_both_nodes!(seed, 3, async |service| {
            service.add(0, "good").await?;
            let backup = service.backups().take().await?;
            service.add(1, "bad").await?;
            let node = MachineId(seed as usize % 3);
            service.cluster.apply(&Fault::Starve { node, delay: SECOND / 20, time: 10 * SECOND })?;
            let write = async {
                for number in 0..100 {
                    service.add(number % 3, &format!("word {number}")).await?;
                    service.sleep(SECOND / 100).await;
                }
                Result::<()>::Ok(())
            };
            let (replaced, written) =
                futures_util::future::join(service.backups().replace(&backup), write).await;
            replaced?;
            written?;
            service.sleep(15 * SECOND).await;
            let mut words = service.words(0).await;
            words.dedup();
            assert_eq!(words[0], "good");
            service.assert_everywhere(&Vec::from_iter(words.iter().map(String::as_str))).await;
            Ok(())
        });
    }
}

#[test]
fn restore_keeps_existing_data() {
    with_both_nodes!(1, 3, async |service| {
        let empty = service.backups().take().await?;
        service.add(0, "old").await?;
        let backup = service.backups().take().await?;
        service.backups().replace(&empty).await?;
        service.add(1, "new").await?;
        service.sleep(SECOND).await;
        match service.backups().restore(&backup).await {
            Ok(restored) if service.merges() => {
                assert_eq!(restored.merged, ["words#a"]);
                service.assert_everywhere(&["new", "old"]).await;
            }
            Err(BackupError::NotEmpty { .. }) if !service.merges() => {
                service.assert_everywhere(&["new"]).await
            }
            result => panic!("{result:?}"),
        }
        Ok(())
    });
}

/// Runs a test on one instance that also has `node`, with the kind `words#b`.
fn with_second_node<N: Node>(node: N, test: impl AsyncFnOnce(&Service<false>, NodeHandle<N>) -> Result) {
    Service::<false>::run(1, 1, async |service| {
        let process = service.cluster.process(0).unwrap();
        test(service, process.join(node).name("b").data(process.path("b")?).await?).await
    });
}

fn backup_of(node: impl Node) -> Backup {
    let mut backup = None;
    with_second_node(node, async |service, _| {
        backup = Some(service.backups().take().await?);
        Ok(())
    });
    backup.unwrap()
}

#[test]
fn earlier_version_of_a_state_is_converted() {
    let backup = backup_of(Number(5));
    with_second_node(WideNumber(1), async |service, node| {
        service.backups().restore(&backup).await?;
        assert_eq!(node.with(|number, _| number.0).await?, 5);
        Ok(())
    });
}

#[test]
fn backup_with_an_unreadable_state_changes_nothing() {
    let other_type = (backup_of(Words::<false>::default()), "the state in the backup is");
    for (backup, expected) in [other_type, (backup_of(WideNumber(1)), "has version 2")] {
        with_second_node(Number(5), async |service, _| {
            service.add(0, "kept").await?;
            let error = service.backups().replace(&backup).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            service.assert_everywhere(&["kept"]).await;
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn backup_comes_from_the_most_complete_replica_and_reports_its_gaps() {
    Service::<false>::run(1, 4, async |service| {
        // Each side emits events, whose emitters are then replaced and forgotten during the partition.
        service.cut(0..2, 2..4)?;
        for (at, word) in [(0, "a"), (0, "b"), (2, "x"), (2, "y"), (2, "z")] {
            service.add(at, word).await?;
        }
        service.sleep(20 * SECOND).await;
        for at in [0, 2] {
            service.power_off(at..at + 1)?;
            service.start(at..at + 1).await?;
        }
        service.sleep(300 * SECOND).await;
        service.cluster.heal();
        service.sleep(150 * SECOND).await;
        service.power_off(1..2)?;
        service.sleep(10 * SECOND).await;
        let refusal = service.backups().take().await.unwrap_err().to_string();
        assert!(refusal.contains("`words#a` is missing 2 events"), "{refusal}");
        service.start(1..2).await?;
        let backup = service.backups().take().await?;
        assert!(backup.to_string().ends_with("is missing 2 events"), "{backup}");
        service.backups().replace(&backup).await?;
        service.assert_everywhere(&["x", "y", "z"]).await;
        assert!(!service.backups().take().await?.to_string().contains("INCOMPLETE"));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn restore_onto_an_outdated_disk_does_not_repeat_the_events_in_the_backup() {
    with_both_nodes!(1, 3, async |service| {
        service.add(2, "a").await?;
        service.sleep(SECOND).await;
        service.power_off(0..2)?;
        service.add(2, "b").await?;
        service.sleep(20 * SECOND).await;
        let backup = Backups::new(&service.node(2)).take().await?;
        service.power_off(2..3)?;
        service.start(0..2).await?;
        service.backups().replace(&backup).await?;
        service.start(2..3).await?;
        service.sleep(20 * SECOND).await;
        service.assert_everywhere(&["a", "b"]).await;
        Ok(())
    });
}

impl Service<true> {
    /// Adds a word that only a snapshot can pass on, because its emitter is replaced and forgotten.
    async fn add_long_ago(&self, at: usize, word: &str) -> Result {
        self.add(at, word).await?;
        self.node(at).stop().await?;
        self.power_off(at..at + 1)?;
        self.start(at..at + 1).await?;
        self.sleep(300 * SECOND).await;
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn old_disk_with_an_earlier_replacement_does_not_wipe_a_rebuilt_cluster() {
    for (is_restored, restarts) in [(false, false), (false, true), (true, false)] {
        Service::<true>::run(1, 3, async |service| {
            service.add(2, "first").await?;
            service.backups().replace(&service.backups().take().await?).await?;
            service.power_off(2..3)?;
            service.add(0, "saved").await?;
            service.sleep(20 * SECOND).await;
            let backup = service.backups().take().await?;
            service.power_off(0..2)?;
            service.wipe(0..2)?;
            service.start(0..2).await?;
            if is_restored {
                service.backups().restore(&backup).await?;
            }
            service.add_long_ago(0, "later").await?;
            let first_stopped = if restarts { 0 } else { 2 };
            service.power_off(first_stopped..2)?;
            service.start(first_stopped..3).await?;
            service.sleep(90 * SECOND).await;
            service.assert_everywhere(&["first", "later", "saved"][..2 + usize::from(is_restored)]).await;
            Ok(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn earlier_replacement_does_not_overwrite_a_later_restore() {
    Service::<false>::run(1, 3, async |service| {
        let empty = service.backups().take().await?;
        service.add(2, "saved").await?;
        let backup = service.backups().take().await?;
        service.backups().replace(&empty).await?;
        service.power_off(0..3)?;
        service.wipe(0..2)?;
        service.start(0..2).await?;
        service.backups().restore(&backup).await?;
        service.start(2..3).await?;
        service.sleep(90 * SECOND).await;
        assert_eq!(service.words(0).await, ["saved"]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backups_that_both_sides_of_a_partition_have_merged_reach_all_replicas() {
    let backups = ["left", "right"].map(|word| {
        let mut backup = None;
        Service::<true>::run(word.len() as u64, 1, async |service| {
            // Without an event, no gap reveals that a replica is missing this word.
            service.node(0).with(|words, _| words.0.push(word.into())).await?;
            backup = Some(service.backups().take().await?);
            Ok(())
        });
        backup.unwrap()
    });
    Service::<true>::run(1, 4, async |service| {
        service.cut(0..2, 2..4)?;
        service.sleep(20 * SECOND).await;
        for (at, backup) in [0, 2].into_iter().zip(&backups) {
            Backups::new(&service.node(at)).restore(backup).await?;
        }
        service.cluster.heal();
        service.sleep(90 * SECOND).await;
        service.assert_everywhere(&["left", "right"]).await;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_under_writes_leaves_no_gap_after_its_restore() {
    Service::<false>::run(1, 1, async |service| {
        let node = service.node(0);
        // While a turn is running, the request for the state and then an event are queued.
        node.spawn({
            let node = node.clone();
            async move {
                while node.emit(Add("word".into())).include_self().await.is_ok() {
                    let busy = node.call(|_, cx| Box::pin(cx.sleep(SECOND / 10)));
                    _ = futures_util::future::select(
                        std::pin::pin!(busy),
                        std::pin::pin!(node.sleep(SECOND / 20)),
                    )
                    .await;
                }
            }
        });
        service.sleep(SECOND).await;
        let backup = service.backups().take().await?;
        service.power_off(0..1)?;
        service.wipe(0..1)?;
        service.start(0..1).await?;
        service.backups().restore(&backup).await?;
        let next = service.backups().take().await?.to_string();
        assert!(!next.contains("INCOMPLETE"), "{next}");
        Ok(())
    });
}

/// The release after `Number`, with a copy for it that loses the upper half.
struct CompatibleNumber(u128);

#[devts::node("words")]
impl Node for CompatibleNumber {
    #[snapshot]
    fn snapshot(&self) -> u128 {
        self.0
    }

    #[restore(version = 2, from(1 = u64), into(1 = u64 => |number| number as u64))]
    fn restore(&mut self, number: u128) {
        self.0 = number;
    }
}

#[test]
fn backup_is_installed_on_a_replica_that_reads_all_of_it() {
    let backup = backup_of(CompatibleNumber(u128::MAX));
    Service::<false>::run(1, 2, async |service| {
        let [first, second] = [0, 1].map(|at| service.cluster.process(at).unwrap());
        first.join(Number(0)).name("b").data(first.path("b")?).await?;
        let new = second.join(CompatibleNumber(0)).name("b").data(second.path("b")?).await?;
        service.sleep(SECOND).await;
        service.backups().replace(&backup).await?;
        assert_eq!(new.with(|number, _| number.0).await?, u128::MAX);
        Ok(())
    });
}
