//! A state of a user's own in simulated clusters: it is linearizable, and each command happens once.

use crate::store::{ends_within, leader};
use devts::sim::{Faults, Place, Run, Shared, Sim, seeds};
use devts::{Builder, OnPanic, Result};
use devts_nodes::store::{At, Check, Machine, Store, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The sum of each counter, and all that a command can see.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Tally {
    sums: BTreeMap<String, u64>,
    last: (u64, Duration, u64),
    ballast: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Add(String, u64),
    /// Makes the state as long as this.
    Fill(String),
    /// Makes only the log longer.
    Noise(String),
    Panic,
}

impl Machine for Tally {
    const NAME: &'static str = "tally";
    type Command = Order;
    type Reply = u64;

    fn apply(&mut self, order: Order, at: &mut At) -> u64 {
        assert!(at.index() > self.last.0 && at.time() >= self.last.1, "the log goes forward");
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
            Order::Panic => panic!("a mistake of the program"),
        }
    }
}

fn start(place: &Place, directory: &str, check: &Check<Tally>) -> Builder<Store<Tally>> {
    let disk = place.runtime().disk(Path::new(directory)).expect("a simulated disk can be opened");
    let store = Store::on(disk).machine::<Tally>().check(check);
    devts::join(place.seeds(), store).expect(3).on_panic(OnPanic::Continue) // a command that panics stops it nevertheless
}

fn checked(sim: &mut Sim<Store<Tally>>) {
    let check = Check::<Tally>::default();
    let seen = check.clone();
    sim.joining(3, move |place| start(place, "store", &seen));
    sim.always("the tally is linearizable", move || check.verdict());
}

/// The same with nodes that start with an empty disk after their number has changed.
fn replaceable(sim: &mut Sim<Store<Tally>>) -> Shared<[u32; 3]> {
    let (check, disks) = (Check::<Tally>::default(), Shared::<[u32; 3]>::default());
    let (seen, used) = (check.clone(), disks.clone());
    sim.joining(3, move |place| {
        start(place, &format!("store-{}", used.with(|disks| disks[place.node()])), &seen)
    });
    sim.always("the tally is linearizable", move || check.verdict());
    disks
}

/// Commands and reads through any node.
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
fn a_machine_is_linearizable() {
    let answered = Shared::<u64>::default();
    seeds(3).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        sim.cold_start();
        sim.faults(Faults::all());
        for _ in 0..3 {
            let answered = answered.clone();
            sim.workload(move |run| client(run, answered));
        }
    });
    assert!(answered.get() > 300, "{} answers are too few to find anything", answered.get());
}

/// Long commands cause compactions, checkpoints and snapshots, while everything fails. The third node keeps its disk: without any old disk the store begins
/// anew.
#[test]
fn a_machine_is_linearizable_while_its_log_and_its_disks_are_replaced() {
    let answered = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        let (disks, answered) = (replaceable(sim), answered.clone());
        sim.cold_start();
        sim.faults(Faults::all());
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
    assert!(answered.get() > 50, "{} answers are too few to find anything", answered.get());
}

/// Commands fill the log several times. A node with an empty disk gets the state from another one, and all read it from their disks after a loss of power.
#[test]
fn a_state_is_in_checkpoints_and_goes_to_new_disks() {
    seeds(3).check(|sim: &mut Sim<Store<Tally>>| {
        let disks = replaceable(sim);
        ends_within(sim, 60, async move |run: Run<Store<Tally>>| -> Result {
            let tally = |at| StoreHandle::from(run.node(at).expect("it runs"));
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

/// The node of a caller computes the reply, so it must hear at once that the command is committed. No caller is refused for the others.
#[test]
fn commands_through_a_follower_wait_for_no_heartbeat_and_not_for_each_other() {
    seeds(1).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        ends_within(sim, 20, async move |run: Run<Store<Tally>>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let tally = StoreHandle::from(run.node((leader(&run).await + 1) % 3).expect("it runs"));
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

/// A restart of the same program would fail at the same command. So a node that applies it stops, and no majority is left that could tell its result.
#[test]
fn a_command_that_panics_stops_the_nodes_before_it_has_a_result() {
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        sim.allow_panics();
        ends_within(sim, 60, async move |run: Run<Store<Tally>>| -> Result {
            let tally = StoreHandle::from(run.node(0).expect("it runs"));
            tally.apply(Order::Add("a".into(), 1)).await?;
            let failed = tally.apply(Order::Panic).await;
            assert!(matches!(failed, Err(StoreError::Stopped | StoreError::Unknown)), "{failed:?}");
            assert!(tally.read(|tally| tally.sums.len()).await.is_err());
            Ok(())
        });
    });
}

/// After an error of the disk a node begins with its last checkpoint again.
#[test]
fn a_local_read_sees_no_earlier_state_than_the_one_before() {
    seeds(2).check(|sim: &mut Sim<Store<Tally>>| {
        checked(sim);
        ends_within(sim, 120, async move |run: Run<Store<Tally>>| -> Result {
            run.sleep(Duration::from_secs(5)).await;
            let [here, other] = [0, 1].map(|at| StoreHandle::from(run.node(at).expect("it runs")));
            let mut seen = 0;
            for number in 0..200 {
                if number % 50 == 10 {
                    run.cluster().machine(0).expect("it exists").disk().fail_next_sync();
                }
                _ = other.apply(Order::Add("a".into(), 1)).await;
                let now = here.read_local(|tally| tally.sums.get("a").copied().unwrap_or_default()).await?;
                assert!(std::mem::replace(&mut seen, now) <= now, "{now} is an earlier state");
                run.sleep(Duration::from_millis(run.below(50))).await;
            }
            assert!(seen > 100, "{seen}");
            Ok(())
        });
    });
}
