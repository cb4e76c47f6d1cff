//! Linearizability and lease safety of `Store` under all simulated faults.

use crate::lease_work::{all_compete, check_mutual_exclusion};
use devts::Result;
use devts::remote::Names;
use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::logs;
use devts_fixtures::store::recovery::{must_recover, wait_until_all_work};
use devts_fixtures::store::stores;
use devts_fixtures::store::stores::{leader, start, start_in, store_on};
use devts_fixtures::store::workload::completes_within;
use devts_store::{Store, StoreError, StoreHandle};
use std::time::Duration;

/// Reads a key, retrying until a node responds.
async fn get(run: &Run<Store>, key: &str) -> Option<String> {
    loop {
        if let Some(node) = run.pick()
            && let Ok(found) = StoreHandle::from(node).get(key).await
        {
            return found.map(|found| String::from_utf8(found.value.to_vec()).unwrap());
        }
        run.sleep(Duration::from_millis(100)).await;
    }
}

/// Issues random reads and writes on two keys, and records them for the simulator's linearizability check.
async fn client(run: Run<Store>, name: u64, answered: Shared<u64>) -> Result {
    let history = run.history();
    let mut value = name * 1_000_000;
    while !run.is_over() {
        run.sleep(Duration::from_millis(20 + run.below(150))).await;
        let Some(node) = run.pick() else { continue };
        let store = StoreHandle::from(node);
        let key = ["x", "y"][run.below(2) as usize];
        value += 1;
        let text = value.to_string();
        let answer = if run.below(2) == 0 {
            let reading = history.read(name, key);
            let found = store.get(key).await;
            match &found {
                Ok(Some(found)) => reading.found(String::from_utf8_lossy(&found.value)),
                Ok(None) => reading.nothing(),
                Err(_) => {}
            }
            found.map(drop)
        } else {
            let writing = history.write(name, key, &text);
            let written = store.put(key, &text).await;
            match &written {
                Ok(_) => writing.done(),
                Err(StoreError::Unknown | StoreError::Stopped) => {}
                Err(_) => writing.refused(),
            }
            written.map(drop)
        };
        if answer.is_ok() {
            answered.with(|answered| *answered += 1);
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn reads_and_writes_are_linearizable() {
    let answered = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        for name in 1..=3 {
            let answered = answered.clone();
            sim.workload(move |run| client(run, name, answered));
        }
    });
    assert!(answered.get() > 500, "too little coverage: only {} responses", answered.get());
}

#[test]
#[ignore = "slow"]
fn at_most_one_node_holds_the_lease() {
    seeds(3).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        let all = all_compete(sim, 3);
        check_mutual_exclusion(sim, &all);
        sim.eventually("the job runs", Duration::from_secs(60), move || all.with(|work| work.steps > 50));
    });
}

/// Starts three nodes. Incrementing a node's entry in the result gives it an empty disk at its next start.
fn replaceable(sim: &mut Sim<Store>) -> Shared<[u32; 3]> {
    let disks = stores::replaceable(sim, start_in);
    sim.cold_start();
    disks
}

/// Replaces the disks one at a time until none of the original ones is left, then cuts the power to all
/// hosts.
#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_replacing_every_disk() {
    let ends = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store>| {
        let disks = replaceable(sim);
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(120));
        let ends = ends.clone();
        sim.workload(move |run| replace_disks(run, disks, ends));
        sim.workload(move |run| client(run, 1, Shared::default()));
    });
    assert!(ends.get() >= 3, "some simulations did not complete");
}

async fn replace_disks(run: Run<Store>, disks: Shared<[u32; 3]>, ends: Shared<u64>) -> Result {
    run.sleep(Duration::from_secs(5)).await;
    let first = run.node(0).expect("the node is running");
    StoreHandle::from(first).put("kept", "yes").await?;
    for node in [1, 0, 2] {
        run.kill(node);
        disks.with(|disks| disks[node] += 1);
        run.start(node);
        run.sleep(Duration::from_secs(20)).await; // wait until the vote has moved to the new disk
    }
    for node in 0..3 {
        run.power_off(node);
    }
    for node in [2, 0, 1] {
        run.start(node);
        run.sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(get(&run, "kept").await.as_deref(), Some("yes"));
    ends.with(|ends| *ends += 1);
    Ok(())
}

/// Operators wait for this line before they replace the next disk. So it must not be logged while the change
/// is uncommitted because a voter is down.
#[test]
#[ignore = "slow"]
fn promotion_to_voter_is_logged_only_once_it_is_committed() {
    seeds(2).check(|sim: &mut Sim<Store>| {
        let disks = replaceable(sim);
        completes_within(sim, 90, async move |run: Run<Store>| -> Result {
            logs::capture();
            run.sleep(Duration::from_secs(5)).await;
            store_on(&run, 0).put("a", "1").await?;
            run.kill(1);
            disks.with(|disks| disks[1] += 1);
            run.start(1);
            run.sleep(Duration::from_millis(900)).await; // just before the new disk is promoted
            let other = (leader(&run).await + 1) % 3;
            let other = if other == 1 { 2 } else { other };
            run.kill(other);
            let new = Names::among([]).of(run.node(1).expect("the node is running").id());
            let line = &format!("promoted node {new} to voter");
            run.sleep(Duration::from_secs(15)).await;
            assert_eq!(logs::count(line), 0);
            run.start(other);
            run.sleep(Duration::from_secs(20)).await;
            assert_eq!(logs::count(line), 1);
            Ok(())
        });
    });
}

/// When the holder stops gracefully, its successor starts long before the lease would have expired.
#[test]
#[ignore = "slow"]
fn a_clean_stop_hands_the_lease_over() {
    seeds(3).check(|sim: &mut Sim<Store>| {
        sim.joining(3, start);
        sim.cold_start();
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(40));
        let all = all_compete(sim, 3);
        check_mutual_exclusion(sim, &all);
        sim.workload(async move |run: Run<Store>| {
            for _ in 0..3 {
                run.sleep(Duration::from_secs(8)).await;
                let (fence, owner) = all.with(|work| (work.fence, work.owner));
                let stopped = run.node(owner).expect("the node is running");
                stopped.stop().await?;
                run.sleep(Duration::from_secs(1)).await;
                assert!(
                    all.with(|work| work.fence > fence),
                    "no node took over within a second after node {owner} stopped"
                );
                run.start(owner);
            }
            Ok(())
        });
    });
}

/// Returns whether both other nodes are known to have a vote, so that this one's disk is expendable.
async fn do_others_vote(run: &Run<Store>, node: usize) -> bool {
    for other in (0..3).filter(|other| *other != node) {
        let Some(store) = run.node(other).map(StoreHandle::from) else { return false };
        if !store.local_status().await.is_ok_and(|status| status.votes) {
            return false;
        }
    }
    true
}

/// Replaces disks under all other faults. Losing two disks at once may halt the store, but must never produce
/// a wrong result. The third node keeps its disk, because three empty disks would bootstrap a new store.
#[test]
#[ignore = "slow"]
fn store_stays_linearizable_while_disks_are_replaced() {
    let answered = Shared::<u64>::default();
    seeds(2).check(|sim: &mut Sim<Store>| {
        let disks = replaceable(sim);
        sim.faults(Faults::all());
        sim.lasting(Duration::from_secs(150));
        for name in 1..=2 {
            let answered = answered.clone();
            sim.workload(move |run| client(run, name, answered));
        }
        sim.workload(async move |run: Run<Store>| {
            let mut keeps_quorum = true;
            loop {
                run.sleep(Duration::from_millis(20_000 + run.below(20_000))).await;
                if run.is_over() {
                    return if keeps_quorum { wait_until_all_work(run.cluster()).await } else { Ok(()) };
                }
                let node = run.below(2) as usize;
                keeps_quorum &= do_others_vote(&run, node).await;
                run.note(format_args!("n{} gets an empty disk", node + 1));
                run.kill(node);
                disks.with(|disks| disks[node] += 1);
                run.start(node);
            }
        });
    });
    assert!(answered.get() > 500, "too little coverage: only {} responses", answered.get());
}
