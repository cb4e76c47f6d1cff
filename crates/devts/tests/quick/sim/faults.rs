//! Tests explicit faults: fault plans, workloads that kill nodes, and disks that survive both.

use devts::handlers::Deferred;
use devts::sim::{Fault, Faults, Place, Plan, Run, Sim, seeds};
use devts::{Context, Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

struct Quiet {
    starts: u64,
}

#[devts::node("quiet")]
impl Node for Quiet {}

/// Creates a node, counting the machine's starts in a file on its disk.
fn counted(place: &Place) -> Quiet {
    let log = place.disk().open("starts").expect("the file can be created");
    log.append(b"x").expect("there is capacity");
    log.sync().expect("the disk works");
    let starts = log.len().expect("the file is open");
    assert_eq!(starts, place.start());
    Quiet { starts }
}

#[test]
fn a_machine_keeps_its_disk_and_its_id_through_crashes() {
    let restarted = Arc::new(AtomicU64::new(0));
    let seen = restarted.clone();
    seeds(3).check(move |sim: &mut Sim<Quiet>| {
        let run = sim.nodes(3, counted);
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(30));
        let seen = seen.clone();
        sim.workload(async move |run: Run<Quiet>| {
            run.kill(1);
            assert!(run.node(1).is_none() && run.down() == 1);
            run.sleep(Duration::from_secs(5)).await;
            run.start(1);
            run.sleep(Duration::from_secs(5)).await;
            run.power_off(1);
            run.sleep(Duration::from_secs(5)).await;
            run.start(1);
            run.sleep(Duration::from_secs(5)).await;
            let node = run.node(1).ok_or_else(|| devts::Error::msg("n2 is not back"))?;
            assert_eq!(node.id().get(), 2);
            seen.fetch_max(node.with(|quiet, _| quiet.starts).await?, Ordering::Relaxed);
            Ok(())
        });
        sim.always("at most one node is down", move || run.down() <= 1);
    });
    assert_eq!(restarted.load(Ordering::Relaxed), 3);
}

#[test]
fn requests_to_a_killed_process_fail() {
    seeds(5).check(|sim: &mut Sim<Quiet>| {
        sim.nodes(3, counted);
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(10));
        sim.workload(async |run: Run<Quiet>| {
            let node = run.node(2).expect("the cluster is formed");
            let killed = node.clone();
            let turn = node.call(move |_, cx| {
                let wait = cx.handle();
                Box::pin(async move {
                    let _ = wait.stopped().await;
                })
            });
            let late = run.clone();
            run.spawn(async move {
                late.sleep(Duration::from_secs(1)).await;
                late.kill(2);
                Ok(())
            });
            assert!(turn.await.is_err());
            assert!(killed.with(|_, _| ()).await.is_err());
            assert!(killed.stop().await.is_err() || killed.stopped().await.is_ok());
            Ok(())
        });
        sim.only_delivery();
    });
}

#[test]
fn explicit_plan_applies_to_every_seed_and_is_validated() {
    let plan = |text: &str| Plan::parse(text, 3).expect("the plan is valid");
    let good = plan("at 5s cut n1 from n2,n3\nat 20s heal\nat 21s kill n3\nat 25s start n3");
    let summary = seeds(3).run(|sim: &mut Sim<Quiet>| {
        let run = sim.nodes(3, counted);
        sim.plan(good.clone());
        sim.sometimes("n3 is down", move || run.node(2).is_none());
    });
    assert!(summary.expect("the cluster recovers").counts.faults >= 12);
    let bad = Plan::parse("at 5s kill n5", 5).expect("the plan is valid for five nodes");
    let failure = seeds(1).run(|sim: &mut Sim<Quiet>| {
        sim.nodes(3, counted);
        sim.plan(bad.clone());
        sim.only_delivery();
    });
    let text = failure.expect_err("the cluster only has three nodes").to_string();
    assert!(text.contains("there is no n5"), "{text}");
}

#[test]
#[ignore = "slow"]
fn nodes_form_a_cluster_under_faults() {
    seeds(5).check(|sim: &mut Sim<Quiet>| {
        sim.nodes(5, |_| Quiet { starts: 0 });
        sim.cold_start();
        sim.faults(Faults::network().crashes(true).every(Duration::from_secs(3)));
        sim.only_delivery();
    });
}

/// A node whose flag is only set on the first node. All other nodes get it by state transfer.
struct Filled(bool);

#[devts::node("filled")]
impl Node for Filled {
    #[snapshot]
    fn snapshot(&self) -> bool {
        self.0
    }
    #[restore]
    fn restore(&mut self, filled: bool) {
        self.0 = filled;
    }
}

#[test]
fn a_node_is_observed_only_after_it_has_its_state() {
    seeds(3).check(|sim: &mut Sim<Filled>| {
        sim.nodes(3, |place| Filled(place.node() == 0 && place.start() == 1));
        let seen = sim.observe(|filled: &Filled| filled.0);
        sim.faults(Faults::none());
        sim.workload(async |run: Run<Filled>| {
            for node in [0, 1] {
                run.kill(node);
                run.sleep(Duration::from_secs(5)).await;
                run.start(node);
                run.sleep(Duration::from_secs(5)).await;
            }
            Ok(())
        });
        sim.always("every node has the state", move || seen.all(|filled| *filled));
    });
}

/// The plan's last fault comes early, but the workload still runs for the default duration.
#[test]
fn explicit_plan_keeps_the_default_duration_and_resets_clocks_afterwards() {
    let plan = Plan::parse("at 2s wall n1 +24h\nat 3s wall n2 -10s", 3).expect("the plan is valid");
    seeds(3).check(|sim: &mut Sim<Quiet>| {
        let run = sim.nodes(3, counted);
        sim.plan(plan.clone());
        sim.workload(async |run: Run<Quiet>| {
            while !run.is_over() {
                run.sleep(Duration::from_secs(1)).await;
                run.running()[0].with(|_, _| ()).await?; // invariants are checked after each turn
            }
            Ok(())
        });
        let late = run.clone();
        sim.sometimes("the workload still runs after 50 s", move || {
            late.now() > Duration::from_secs(50) && !late.is_over()
        });
        sim.eventually("clocks are right", Duration::from_secs(1), move || {
            let walls: Vec<Duration> = run.running().iter().map(|node| node.wall()).collect();
            let [first, last] = [walls.iter().min(), walls.iter().max()];
            if last.zip(first).is_some_and(|(last, first)| *last - *first < Duration::from_secs(1)) {
                return Ok(());
            }
            Err(format!("{walls:?}"))
        });
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.store", reply = u64)]
struct Store(Vec<u8>);

/// A node that only answers requests after it has restarted, and counts those answers.
struct Server {
    starts: u64,
    answered: Arc<AtomicU64>,
    pending: Vec<devts::handlers::Reply<u64>>,
}

#[devts::node("server")]
impl Node for Server {
    #[on]
    fn store(&mut self, _: Store, cx: &mut Context<Self>) -> Deferred<u64> {
        let (reply, later) = cx.defer();
        if self.starts == 1 {
            self.pending.push(reply);
        } else {
            self.answered.fetch_add(1, Ordering::Relaxed);
            reply.send(self.starts);
        }
        later
    }
}

/// The caller is paused while its peer accepts some requests, restarts, and rejoins through another member.
/// The caller learns all of this at once when it resumes.
#[test]
#[ignore = "slow"]
fn requests_held_by_backpressure_are_answered_by_the_restarted_peer() {
    let all = Arc::new(AtomicU64::new(0));
    let total_replies = all.clone();
    seeds(5).check(move |sim: &mut Sim<Server>| {
        let answered = Arc::new(AtomicU64::new(0));
        let counter = answered.clone();
        sim.joining(3, move |place| {
            let server =
                Server { starts: counted(place).starts, answered: counter.clone(), pending: Vec::new() };
            let mut config = devts::Config::lan();
            config.engine.session = 128 << 10;
            devts::join(place.seeds(), server).config(config)
        });
        sim.only_delivery();
        sim.faults(Faults::none());
        sim.lasting(Duration::from_secs(20));
        let total_replies = total_replies.clone();
        sim.workload(async move |run: Run<Server>| {
            let caller = run.node(0).expect("the cluster is formed");
            let to = run.node(1).expect("the cluster is formed").id();
            let mut calls = Vec::new();
            for _ in 0..24 {
                let caller = caller.clone();
                calls.push(async move {
                    caller.request(to, Store(vec![0; 16 << 10])).timeout(Duration::from_secs(15)).await
                });
            }
            let others = run.clone();
            run.spawn(async move {
                others.sleep(Duration::from_micros(100)).await;
                others.apply(&Fault::pause(devts_sim::MachineId(0), Duration::from_millis(1500)))?;
                others.sleep(Duration::from_millis(200)).await;
                others.kill(1);
                others.sleep(Duration::from_millis(100)).await;
                others.start(1);
                Ok(())
            });
            let results = futures_util::future::join_all(calls).await;
            let replies = results.iter().filter(|result| result.is_ok()).count() as u64;
            assert_eq!(replies, answered.load(Ordering::Relaxed), "{results:?}");
            total_replies.fetch_add(replies, Ordering::Relaxed);
            Ok(())
        });
    });
    assert!(all.load(Ordering::Relaxed) > 0, "some requests were held by backpressure");
}
