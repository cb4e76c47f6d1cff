//! Tests that a state machine is linearizable, and that each command is applied at most once, in simulated
//! clusters.

use devts::settings::OnPanic;
use devts::sim::{Faults, Place, Run, Shared, Sim, seeds};
use devts::{Builder, Result};
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores;
use devts_fixtures::store::stores::leader;
use devts_fixtures::store::workload::completes_within;
use devts_store::{At, Check, Machine, Store, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Named counters. It also stores the last `At`, so that a difference between nodes shows in the state.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Tally {
    sums: BTreeMap<String, u64>,
    last: (u64, Duration, u64),
    ballast: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Add(String, u64),
    /// Replaces the ballast, to make the state large.
    Fill(String),
    /// Grows the Raft log without growing the state.
    Noise(String),
    Panic,
}

impl Machine for Tally {
    const NAME: &'static str = "tally";
    type Command = Order;
    type Reply = u64;

    fn apply(&mut self, order: Order, at: &mut At) -> u64 {
        assert!(at.index() > self.last.0 && at.time() >= self.last.1, "index or time went backwards");
        self.last = (at.index(), at.time(), at.random());
        match order {
            Order::Add(name, amount) => {
                let sum = self.sums.entry(name).or_default();
                *sum += amount;
                *sum
            }
            Order::Fill(text) => {
                self.ballast = text;
                0
            }
            Order::Noise(text) => text.len() as u64,
            Order::Panic => panic!("bug in user code"),
        }
    }
}

fn start(place: &Place, directory: &str, check: &Check<Tally>) -> Builder<Store<Tally>> {
    let disk = place.runtime().disk(Path::new(directory)).expect("simulated disks always open");
    let store = Store::on(disk).machine::<Tally>().check(check);
    // A panicking command stops the node even with `OnPanic::Continue`.
    devts::join(place.seeds(), store).expect(3).on_panic(OnPanic::Continue)
}

fn checked(sim: &mut Sim<Store<Tally>>) {
    let check = Check::<Tally>::default();
    let seen = check.clone();
    sim.joining(3, move |place| start(place, "store", &seen));
    sim.always("the tally is linearizable", move || check.verdict());
}

/// Like `checked`, but incrementing a node's entry in the result gives it an empty disk at its next start.
fn replaceable(sim: &mut Sim<Store<Tally>>) -> Shared<[u32; 3]> {
    let check = Check::<Tally>::default();
    let seen = check.clone();
    let disks = stores::replaceable(sim, move |place, directory| start(place, directory, &seen));
    sim.always("the tally is linearizable", move || check.verdict());
    disks
}

/// Issues random commands and reads through random nodes.
async fn client(run: Run<Store<Tally>>, answered: Shared<u64>) -> Result {
    while !run.is_over() {
        run.sleep(Duration::from_millis(20 + run.below(150))).await;
        let Some(node) = run.pick() else { continue };
        let tally = StoreHandle::from(node);
        let answer = match run.below(3) {
            0 => tally.read(|tally| tally.sums.len()).await.map(drop),
            _ => tally.apply(Order::Add(format!("{}", run.below(3)), 1)).await.map(drop),
        };
        if answer.is_ok() {
            answered.with(|answered| *answered += 1);
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn state_machine_is_linearizable() {
    let answered = Shared::<u64>::default();
    seeds(3).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        for _ in 0..3 {
            let answered = answered.clone();
            sim.workload(move |run| client(run, answered));
        }
    });
    assert!(answered.get() > 300, "too little coverage: only {} responses", answered.get());
}

/// Large commands trigger compactions, checkpoints and snapshots under all faults. The third node keeps its
/// disk, because three empty disks would bootstrap a new store.
#[test]
#[ignore = "slow"]
fn state_machine_is_linearizable_across_compactions_and_disk_replacements() {
    let answered = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        let disks = replaceable(sim);
        let answered = answered.clone();
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        sim.workload(move |run| client(run, answered));
        sim.workload(async move |run: Run<Store<Tally>>| {
            while !run.is_over() {
                run.sleep(Duration::from_millis(run.below(1000))).await;
                if let Some(node) = run.pick() {
                    _ = StoreHandle::from(node).apply(Order::Noise("x".repeat(400_000))).await;
                }
            }
            Ok(())
        });
        sim.workload(async move |run: Run<Store<Tally>>| {
            run.sleep(Duration::from_millis(15_000 + run.below(20_000))).await;
            let node = run.below(2) as usize;
            run.kill(node);
            disks.with(|disks| disks[node] += 1);
            run.start(node);
            Ok(())
        });
    });
    assert!(answered.get() > 50, "too little coverage: only {} responses", answered.get());
}

/// Commands fill the log several times over. A node with an empty disk then gets the state in a snapshot, and
/// all nodes recover it from disk after a power loss.
#[test]
#[ignore = "slow"]
fn state_survives_checkpoints_snapshots_and_power_loss() {
    seeds(3).check(|sim: &mut Sim<Store<Tally>>| {
        let disks = replaceable(sim);
        completes_within(sim, 60, async move |run: Run<Store<Tally>>| -> Result {
            let tally = |at| StoreHandle::from(run.node(at).expect("the node is running"));
            for number in 1..=20 {
                tally(0).apply(Order::Fill("x".repeat(900_000))).await?;
                assert_eq!(tally(1).apply(Order::Add("a".into(), 1)).await?, number);
            }
            run.kill(2);
            disks.with(|disks| disks[2] += 1);
            run.start(2);
            run.sleep(Duration::from_secs(15)).await;
            assert_eq!(tally(2).read(|tally| tally.ballast.len()).await?, 900_000);
            (0..3).for_each(|at| run.power_off(at));
            (0..3).for_each(|at| run.start(at));
            run.sleep(Duration::from_secs(5)).await;
            assert_eq!(tally(2).read(|tally| tally.sums["a"]).await?, 20);
            Ok(())
        });
    });
}

/// The caller's node computes the reply, so it must learn of the commit immediately. Concurrent callers are
/// batched instead of refused.
#[test]
fn commands_through_a_follower_complete_without_waiting_for_a_heartbeat() {
    seeds(1).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        completes_within(sim, 20, async move |run: Run<Store<Tally>>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let tally =
                StoreHandle::from(run.node((leader(&run).await + 1) % 3).expect("the node is running"));
            for callers in [1, 1, 1, 1, 1200] {
                let begun = run.now();
                try_join_all((0..callers).map(|_| tally.apply(Order::Add("a".into(), 1)))).await?;
                let took = run.now() - begun;
                assert!(took < Duration::from_millis(45), "{callers} callers took {took:?} of virtual time");
            }
            assert_eq!(tally.read_local(|tally| tally.sums["a"]).await?, 1204);
            Ok(())
        });
    });
}

/// Every node that applies the command stops, and a restart of the same binary would stop again. So no quorum
/// is left that could serve its result.
#[test]
fn panicking_command_stops_the_nodes_and_returns_no_reply() {
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        sim.allow_panics();
        completes_within(sim, 60, async move |run: Run<Store<Tally>>| -> Result {
            let tally = StoreHandle::from(run.node(0).expect("the node is running"));
            tally.apply(Order::Add("a".into(), 1)).await?;
            let failed = tally.apply(Order::Panic).await;
            assert!(matches!(failed, Err(StoreError::Stopped | StoreError::Unknown)), "{failed:?}");
            assert!(tally.read(|tally| tally.sums.len()).await.is_err());
            Ok(())
        });
    });
}

/// After a disk error, a node restarts from its last checkpoint and is behind for a while.
#[test]
fn local_reads_are_monotonic_across_disk_errors() {
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        completes_within(sim, 120, async move |run: Run<Store<Tally>>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let [here, other] =
                [0, 1].map(|at| StoreHandle::from(run.node(at).expect("the node is running")));
            let mut seen = 0;
            for number in 0..200 {
                if number % 50 == 10 {
                    run.cluster().machine(0).expect("the host exists").disk().fail_next_sync();
                }
                _ = other.apply(Order::Add("a".into(), 1)).await;
                let now = here.read_local(|tally| tally.sums.get("a").copied().unwrap_or_default()).await?;
                assert!(std::mem::replace(&mut seen, now) <= now, "the state went back to {now}");
                run.sleep(Duration::from_millis(run.below(50))).await;
            }
            assert!(seen > 100, "{seen}");
            Ok(())
        });
    });
}
