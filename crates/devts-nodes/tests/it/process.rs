//! Simulates a typical service: three processes that each run a `Store`, a `Kv` and a node of their own.

use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts::{Builder, Context, Error, Event, Node, Process, Result};
use devts_fixtures::store::recovery::must_recover_beside;
use devts_fixtures::{MILLISECOND, SECOND};
use devts_nodes::store::{Status, Store, StoreError, StoreHandle, status};
use devts_nodes::{Kv, KvHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const INSTANCES: usize = 3;
const HANG: Duration = Duration::from_secs(20);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Said(u64);

/// Blocks the chat's mailbox for [`HANG`].
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("chat.hang")]
struct Hang;

/// The service's own node. The tests reach the other nodes of its process through it.
struct Chat {
    store: StoreHandle,
    kv: KvHandle,
    completed_hangs: u32,
}

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn said(&mut self, _: Said) {}

    #[on]
    async fn hang(&mut self, _: Hang, cx: &mut Context<Self>) {
        cx.sleep(HANG).await;
        self.completed_hangs += 1;
    }
}

/// Runs the service on three machines. The random seed decides whether the store or the `Kv` joins first, and
/// so stops last.
fn run_service(sim: &mut Sim<Chat>) -> Run<Chat> {
    let is_store_first = sim.seed().is_multiple_of(2);
    sim.processes(INSTANCES, move |process, _| start(process, is_store_first))
}

async fn start(process: Process, is_store_first: bool) -> Result<Builder<Chat>> {
    let store = process.join(Store::on(process.disk("store")?));
    let kv = process.join(Kv::default()).data(process.path("kv")?);
    let chat = if is_store_first {
        Chat { store: store.await?.into(), kv: kv.await?.into(), completed_hangs: 0 }
    } else {
        Chat { kv: kv.await?.into(), store: store.await?.into(), completed_hangs: 0 }
    };
    Ok(process.join(chat))
}

/// Runs `scenario` without random faults. After `lasting`, the simulator restarts killed processes.
fn simulate<F>(lasting: Duration, scenario: fn(Run<Chat>) -> F)
where
    F: Future<Output = Result> + Send + 'static,
{
    seeds(2).check(move |sim: &mut Sim<Chat>| {
        run_service(sim);
        sim.faults(Faults::none());
        sim.cold_start();
        sim.lasting(lasting);
        let has_completed = Shared::<bool>::default();
        let completion = has_completed.clone();
        sim.workload(async move |run| {
            scenario(run.clone()).await?;
            assert!(!run.is_over(), "the scenario needs more than {lasting:?}");
            completion.set(true);
            Ok(())
        });
        sim.eventually("the scenario has completed", Duration::ZERO, move || has_completed.get());
    });
}

/// Returns the store and the `Kv` of an instance, or `None` if it is down.
async fn handles(run: &Run<Chat>, instance: usize) -> Option<(StoreHandle, KvHandle)> {
    run.node(instance)?.with(|chat, _| (chat.store.clone(), chat.kv.clone())).await.ok()
}

async fn store_of(run: &Run<Chat>, instance: usize) -> StoreHandle {
    handles(run, instance).await.expect("the instance is running").0
}

fn is_ready(run: &Run<Chat>, instance: usize) -> bool {
    run.process(instance).is_some_and(|process| process.ready().is_ok())
}

/// Returns whether the instance is running, and is not ready because of its store.
fn store_objects(run: &Run<Chat>, instance: usize) -> bool {
    let reason = run.process(instance).and_then(|process| process.ready().err());
    reason.is_some_and(|reason| reason.kind() == Some("raft-store"))
}

/// Waits until `holds` returns true, and fails if that takes longer than `limit`.
async fn within(run: &Run<Chat>, limit: Duration, what: &str, holds: impl Fn() -> bool) -> Result {
    let deadline = run.now() + limit;
    while !holds() {
        if run.now() > deadline {
            return Err(Error::msg(format!("not within {limit:?}: {what}")));
        }
        run.sleep(10 * MILLISECOND).await;
    }
    Ok(())
}

/// Fails unless `holds` returns true for the whole `duration`.
async fn throughout(run: &Run<Chat>, duration: Duration, what: &str, holds: impl Fn() -> bool) -> Result {
    let end = run.now() + duration;
    while run.now() < end {
        if !holds() {
            return Err(Error::msg(format!("no longer true: {what}")));
        }
        run.sleep(10 * MILLISECOND).await;
    }
    Ok(())
}

async fn all_ready(run: &Run<Chat>, limit: Duration) -> Result {
    within(run, limit, "all instances are ready", || (0..INSTANCES).all(|instance| is_ready(run, instance)))
        .await
}

/// Returns the instance whose store leads, and that store's status.
async fn leader(run: &Run<Chat>) -> (usize, Status) {
    for instance in 0..INSTANCES {
        let Some((store, _)) = handles(run, instance).await else { continue };
        let statuses = status(store.node()).await;
        let own = statuses.into_iter().find(|(id, _)| *id == store.node().id());
        if let Some((_, Ok(status @ Status { leads: true, .. }))) = own {
            return (instance, status);
        }
    }
    panic!("the store has no leader");
}

fn others(instance: usize) -> [usize; 2] {
    [1, 2].map(|offset| (instance + offset) % INSTANCES)
}

// ---- random faults ----

/// The simulator also checks that the chat's events are delivered, and that the store is linearizable.
#[test]
#[ignore = "slow"]
fn processes_lose_no_acknowledged_write_under_random_faults() {
    let total = Shared::<usize>::default();
    seeds(2).check(|sim: &mut Sim<Chat>| {
        let run = run_service(sim);
        sim.lasting(40 * SECOND);
        sim.settling(300 * SECOND);
        sim.workload(use_store);
        must_recover_beside(sim, |chat| chat.store.clone());
        let total = total.clone();
        sim.workload(async move |run| {
            let acknowledged = use_kv_and_chat(&run).await;
            total.with(|total| *total += acknowledged.len());
            all_ready(&run, 120 * SECOND).await?;
            check_keys(&run, &acknowledged).await
        });
        sim.eventually("all nodes see three instances", 60 * SECOND, move || {
            run.running().iter().all(|chat| chat.view().len() == 9 && chat.view().instances().len() == 3)
        });
    });
    assert!(total.get() > 20, "too little coverage: only {} writes", total.get());
}

async fn use_store(run: Run<Chat>) -> Result {
    let history = run.history();
    for number in (0_u64..).take_while(|_| !run.is_over()) {
        run.sleep(200 * MILLISECOND).await;
        let Some((store, _)) = handles(&run, run.below(INSTANCES as u64) as usize).await else { continue };
        if run.below(2) == 0 {
            let reading = history.read(1, "x");
            match store.get("x").await {
                Ok(Some(found)) => reading.found(String::from_utf8_lossy(&found.value)),
                Ok(None) => reading.nothing(),
                Err(_) => {}
            }
        } else {
            let value = number.to_string();
            let writing = history.write(1, "x", &value);
            match store.put("x", &value).await {
                Ok(_) => writing.done(),
                Err(StoreError::Unknown | StoreError::Stopped) => {}
                Err(_) => writing.refused(),
            }
        }
    }
    Ok(())
}

/// Writes unique keys and emits chat events until the faults end. Returns the acknowledged keys.
async fn use_kv_and_chat(run: &Run<Chat>) -> BTreeSet<String> {
    let mut acknowledged = BTreeSet::new();
    for number in (0_u64..).take_while(|_| !run.is_over()) {
        run.sleep(200 * MILLISECOND).await;
        let instance = run.below(INSTANCES as u64) as usize;
        let Some((_, kv)) = handles(run, instance).await else { continue };
        if kv.put(number.to_string(), "").await.is_ok() {
            acknowledged.insert(number.to_string());
        }
        if let Some(chat) = run.node(instance) {
            let _ = chat.emit(Said(number)).await; // fails if the process is killed meanwhile
        }
    }
    acknowledged
}

/// Waits until the `Kv` of every instance has all `expected` keys.
async fn check_keys(run: &Run<Chat>, expected: &BTreeSet<String>) -> Result {
    let deadline = run.now() + 120 * SECOND;
    for instance in 0..INSTANCES {
        loop {
            let entries = match handles(run, instance).await {
                Some((_, kv)) => kv.scan("").await.unwrap_or_default(),
                None => Vec::new(),
            };
            let keys: BTreeSet<String> = entries.into_iter().map(|(key, _)| key).collect();
            let Some(missing) = expected.difference(&keys).next() else { break };
            assert!(run.now() < deadline, "instance {instance} has lost the key {missing}");
            run.sleep(SECOND).await;
        }
    }
    Ok(())
}

// ---- readiness and failover ----

#[test]
#[ignore = "slow"]
fn readiness_follows_the_stores_quorum() {
    simulate(25 * SECOND, |run| async move {
        run.kill(2);
        let both_object = || store_objects(&run, 0) && store_objects(&run, 1);
        within(&run, 10 * SECOND, "two instances have started", || run.down() == 1).await?;
        throughout(&run, 5 * SECOND, "a new store waits for the third instance", both_object).await?;
        run.start(2);
        all_ready(&run, 5 * SECOND).await?;

        run.kill(2);
        let both_are_ready = || is_ready(&run, 0) && is_ready(&run, 1);
        throughout(&run, 3 * SECOND, "two instances are a quorum", both_are_ready).await?;
        run.kill(1);
        within(&run, 5 * SECOND, "one instance is not ready", || store_objects(&run, 0)).await?;
        throughout(&run, 3 * SECOND, "one instance is not ready", || store_objects(&run, 0)).await?;
        run.start(1);
        within(&run, 10 * SECOND, "the quorum is back", both_are_ready).await?;
        store_of(&run, 1).await.put("key", "value").await?;
        Ok(())
    });
}

/// An fsync takes about 100 ms, so that the election lasts longer than the interval at which a store reports
/// its readiness.
#[test]
#[ignore = "slow"]
fn instances_stay_ready_during_an_election() {
    simulate(8 * SECOND, |run| async move {
        all_ready(&run, 10 * SECOND).await?;
        let (old_leader, before) = leader(&run).await;
        for survivor in others(old_leader) {
            run.cluster().machine(survivor).unwrap().disk().set_speed(Some(40 << 10));
        }
        run.kill(old_leader);
        let survivors_are_ready = || others(old_leader).into_iter().all(|other| is_ready(&run, other));
        throughout(&run, 4 * SECOND, "the survivors are ready", survivors_are_ready).await?;
        assert!(leader(&run).await.1.term > before.term);
        Ok(())
    });
}

#[test]
fn store_writes_again_within_200_ms_after_its_leaders_process_is_killed() {
    simulate(8 * SECOND, |run| async move {
        all_ready(&run, 10 * SECOND).await?;
        run.sleep(3 * SECOND).await;
        let (old_leader, _) = leader(&run).await;
        let store = store_of(&run, others(old_leader)[run.below(2) as usize]).await;
        let killed_at = run.now();
        run.kill(old_leader);
        // The first attempt may be sent to the dead leader, which leaves its outcome unknown.
        if store.put("key", "value").await.is_err() {
            store.put("key", "value").await?;
        }
        let outage = run.now() - killed_at;
        assert!(outage < 200 * MILLISECOND, "the write took {outage:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn hanging_chat_handler_causes_no_election() {
    simulate(26 * SECOND, |run| async move {
        all_ready(&run, 10 * SECOND).await?;
        let (instance, before) = leader(&run).await;
        let (store, kv) = handles(&run, others(instance)[0]).await.unwrap();
        let chat = run.node(instance).unwrap();
        chat.emit(Hang).include_self().await?;
        let end = run.now() + HANG;
        while run.now() < end {
            let started = run.now();
            store.put("key", "value").await?;
            kv.put("key", "value").everywhere().await?;
            assert!(run.now() - started < 200 * MILLISECOND, "the writes waited for the chat");
            (0..INSTANCES).try_for_each(|instance| run.process(instance).unwrap().can_serve())?;
            run.sleep(250 * MILLISECOND).await;
        }
        for chat in run.running() {
            assert_eq!(chat.with(|chat, _| chat.completed_hangs).await?, 1);
        }
        assert_eq!(leader(&run).await.1.term, before.term);
        Ok(())
    });
}

// ---- graceful stop ----

#[test]
#[ignore = "slow"]
fn process_stop_lets_a_scheduled_job_finish_while_it_uses_the_kv() {
    const STEPS: usize = 30;
    simulate(18 * SECOND, |run| async move {
        all_ready(&run, 10 * SECOND).await?;
        let (store, kv) = handles(&run, 0).await.unwrap();
        let has_started = Shared::<bool>::default();
        let start = has_started.clone();
        store.lease("report").schedule("*/10 * * * * *", "UTC")?.spawn(async move |_lease, _due| {
            start.set(true);
            for step in 0..STEPS {
                kv.node().sleep(100 * MILLISECOND).await;
                kv.put(format!("report/{step}"), "done").await?;
            }
            Ok(())
        });
        within(&run, 20 * SECOND, "the job starts", || has_started.get()).await?;
        run.process(0).unwrap().stop().await?;

        let (_, other_kv) = handles(&run, 1).await.unwrap();
        assert_eq!(other_kv.scan("report/").await?.len(), STEPS);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn process_stop_ends_lease_work_before_the_kv_and_releases_the_lease_at_once() {
    simulate(6 * SECOND, |run| async move {
        all_ready(&run, 10 * SECOND).await?;
        let holder = Shared::<Option<usize>>::default();
        let errors = Shared::<Vec<String>>::default();
        let mut tasks = Vec::new();
        for instance in 0..INSTANCES {
            let (store, kv) = handles(&run, instance).await.unwrap();
            let holder = holder.clone();
            let errors = errors.clone();
            tasks.push(store.lease("indexer").spawn(async move |_lease| {
                holder.set(Some(instance));
                loop {
                    if let Err(error) = kv.get("key").await {
                        errors.with(|errors| errors.push(error.to_string()));
                    }
                    kv.node().sleep(MILLISECOND / 4).await;
                }
            }));
        }
        within(&run, 5 * SECOND, "the lease has a holder", || holder.get().is_some()).await?;
        let stopping = holder.get().unwrap();
        run.process(stopping).unwrap().stop().await?;

        // A lease that is not released moves only after it has expired, which takes 12 s.
        within(&run, SECOND, "the lease moves", || holder.get() != Some(stopping)).await?;
        tasks.iter().for_each(devts::operations::Task::cancel);
        assert_eq!(errors.get(), [""; 0]);
        Ok(())
    });
}
