//! Given faults: plans, workloads that kill nodes, and disks that survive both.

use devts::sim::{Fault, Faults, Place, Plan, Run, Sim, seeds};
use devts::{Context, Deferred, Event, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

struct Quiet {
    starts: u64,
}

#[devts::node("quiet")]
impl Node for Quiet {}

/// Counts the starts on the machine's disk.
fn counted(place: &Place) -> Quiet {
    let log = place.disk().open("starts").expect("a name is enough");
    log.append(b"x").expect("there is room");
    log.sync().expect("the disk is well");
    let starts = log.len().expect("it is open");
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
        sim.always("one is down at most", move || run.down() <= 1);
    });
    assert_eq!(restarted.load(Ordering::Relaxed), 3);
}

#[test]
fn requests_to_a_killed_process_end_with_an_error() {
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
fn a_given_plan_applies_to_every_seed_and_is_validated() {
    let plan = |text: &str| Plan::parse(text, 3).expect("it is a plan");
    let good = plan("at 5s cut n1 from n2,n3\nat 20s heal\nat 21s kill n3\nat 25s start n3");
    let summary = seeds(3).run(|sim: &mut Sim<Quiet>| {
        let run = sim.nodes(3, counted);
        sim.plan(good.clone());
        sim.sometimes("n3 is down", move || run.node(2).is_none());
    });
    assert!(summary.expect("the cluster comes together again").counts.faults >= 12);
    let bad = Plan::parse("at 5s kill n5", 5).expect("it is a plan for five");
    let failure = seeds(1).run(|sim: &mut Sim<Quiet>| {
        sim.nodes(3, counted);
        sim.plan(bad.clone());
        sim.only_delivery();
    });
    let text = failure.expect_err("there are three").to_string();
    assert!(text.contains("there is no n5"), "{text}");
}

#[test]
fn nodes_form_a_cluster_under_faults() {
    seeds(5).check(|sim: &mut Sim<Quiet>| {
        sim.nodes(5, |_| Quiet { starts: 0 });
        sim.cold_start();
        sim.faults(Faults::network().crashes(true).every(Duration::from_secs(3)));
        sim.only_delivery();
    });
}

/// The state of the first node, which all others restore.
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
        sim.always("each has it", move || seen.all(|filled| *filled));
    });
}

/// The plan ends early, but the workload still has the default time.
#[test]
fn a_given_plan_keeps_the_default_duration_and_resets_clocks_at_its_end() {
    let plan = Plan::parse("at 2s wall n1 +24h\nat 3s wall n2 -10s", 3).expect("it is a plan");
    seeds(3).check(|sim: &mut Sim<Quiet>| {
        let run = sim.nodes(3, counted);
        sim.plan(plan.clone());
        sim.workload(async |run: Run<Quiet>| {
            while !run.is_over() {
                run.sleep(Duration::from_secs(1)).await;
                run.running()[0].with(|_, _| ()).await?; // after a turn is looked
            }
            Ok(())
        });
        let late = run.clone();
        sim.sometimes("it is late", move || late.now() > Duration::from_secs(50) && !late.is_over());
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

/// Answers only after a restart, and counts these answers.
struct Server {
    starts: u64,
    answered: Arc<AtomicU64>,
    pending: Vec<devts::Reply<u64>>,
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

/// The caller stands still while its peer takes some requests, restarts and joins through another member. Then it learns everything at once.
#[test]
fn requests_that_waited_for_room_are_answered_by_the_restarted_peer() {
    let all = Arc::new(AtomicU64::new(0));
    let of_all = all.clone();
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
        let of_all = of_all.clone();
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
            of_all.fetch_add(replies, Ordering::Relaxed);
            Ok(())
        });
    });
    assert!(all.load(Ordering::Relaxed) > 0, "some requests waited for room");
}
