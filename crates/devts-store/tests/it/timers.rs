//! Tests that the timers of a state machine fire exactly once and on time, in simulated clusters.

use devts::rt::Runtime;
use devts::sim::{self, Fault, Faults, MachineId, Run, Shared, Sim, seeds};
use devts::{FeedItem, Result};
use devts_fixtures::disks::wipe;
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::{start, start_all, start_in, stop_all, with_hosts};
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores::{checked, leader, store_on};
use devts_fixtures::store::workload::Scripted;
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine, RemoteStore, Store, StoreHandle, TimerError};
use futures_util::future::try_join;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const YEAR_MILLIS: i64 = 365 * 24 * 3600 * 1000;

/// Checks in `apply` that no alarm rings twice, early or after it was cancelled. Unless `IS_FIXED`, it panics
/// at `Order::Panic`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Alarms<const IS_FIXED: bool = false> {
    due: BTreeMap<String, Duration>,
    rung: Vec<String>,
    beats: u64,
    last_index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Set(String, Duration),
    Cancel(String),
    Ring(String),
    /// Repeats itself at this interval.
    Beat(Duration),
    /// Sets this many timers that are due at once, each of which applies `Count`.
    Flood(u64),
    Count,
    /// Applies the command after a second.
    Later(Box<Order>),
    /// Only lengthens the Raft log.
    Noise(String),
    Panic,
}

impl<const IS_FIXED: bool> Machine for Alarms<IS_FIXED> {
    const NAME: &'static str = "alarms";
    const MAX_BYTES: usize = 8 << 20;
    type Command = Order;
    type Reply = std::result::Result<(), TimerError>;

    fn apply(&mut self, order: Order, at: &mut At) -> Self::Reply {
        assert!(std::mem::replace(&mut self.last_index, at.index()) < at.index(), "an index was reused");
        let now = at.time();
        let mut timers = at.timers::<Self>();
        match order {
            Order::Set(key, delay) => {
                timers.set_after(&key, delay, &Order::Ring(key.clone()))?;
                self.due.insert(key, now + delay);
            }
            Order::Cancel(key) => assert_eq!(timers.cancel(&key), self.due.remove(&key).is_some()),
            Order::Ring(key) => {
                assert!(self.due.remove(&key).is_some_and(|due| due <= now), "{key} is not due");
                self.rung.push(key);
            }
            Order::Beat(interval) => {
                self.beats += 1;
                timers.set_after("beat", interval, &Order::Beat(interval))?;
            }
            Order::Flood(count) => {
                (0..count).try_for_each(|key| timers.set_at(&key.to_string(), now, &Order::Count))?;
            }
            Order::Count => self.beats += 1,
            Order::Later(order) => timers.set_after("later", SECOND, &order)?,
            Order::Noise(_) => {}
            Order::Panic => assert!(IS_FIXED, "bug in user code"),
        }
        Ok(())
    }
}

/// An earlier version of `Alarms`, which does not know `Ring` and sets no timers.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Earlier {
    due: BTreeMap<String, Duration>,
    rung: Vec<String>,
    beats: u64,
    last_index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum EarlierOrder {
    Set(String, Duration),
    Noise(String),
}

impl Machine for Earlier {
    const NAME: &'static str = "alarms";
    type Command = EarlierOrder;
    type Reply = ();

    fn apply(&mut self, order: EarlierOrder, at: &mut At) {
        self.last_index = at.index();
        if let EarlierOrder::Set(key, delay) = order {
            self.due.insert(key, at.time() + delay);
        }
    }
}

type Cluster = Run<Store<Alarms>>;

async fn set(alarms: &StoreHandle<Alarms>, key: &str, seconds: u32) -> Result {
    Ok(alarms.apply(Order::Set(key.into(), seconds * SECOND)).await??)
}

async fn rung(alarms: &StoreHandle<Alarms>) -> Result<Vec<String>> {
    Ok(alarms.read(|alarms| alarms.rung.clone()).await?)
}

async fn gauge(alarms: &StoreHandle<Alarms>, name: &str) -> Result<u64> {
    let gauges = alarms.node().stats().await?.gauges;
    Ok(gauges.iter().find(|gauge| gauge.name == name).expect("the gauge is set").value)
}

fn jump(run: &Cluster, nodes: impl IntoIterator<Item = usize>, by_ms: i64) -> Result {
    let mut faults = nodes.into_iter().map(|node| Fault::WallJump { node: MachineId(node), by_ms });
    Ok(faults.try_for_each(|fault| run.apply(&fault))?)
}

/// Writes enough for compactions and checkpoints, and for a new node to need a snapshot.
async fn force_checkpoints(alarms: &StoreHandle<Alarms>) -> Result {
    for _ in 0..8 {
        alarms.apply(Order::Noise("x".repeat(900_000))).await??;
    }
    alarms.node().sleep(2 * SECOND).await; // the last checkpoint waits for a second
    Ok(())
}

fn replace_and_cancel(nodes: usize) {
    Scripted::<Alarms>::checked(nodes).within(25, async move |run| {
        let alarms = store_on(&run, nodes - 1);
        for (key, seconds) in [("replaced", 1), ("cancelled", 2), ("first", 3), ("replaced", 5)] {
            set(&alarms, key, seconds).await?;
        }
        alarms.apply(Order::Cancel("cancelled".into())).await??;
        let mut observed = alarms.observe(|alarms| alarms.rung.join(" ")).await?;
        run.sleep(2 * SECOND).await;
        assert_eq!(gauge(&alarms, "devts_store_timers_pending").await?, 2);
        for expected in ["", "first", "first replaced"] {
            assert_eq!(observed.next().await, Some(FeedItem::Item(expected.into())));
        }
        run.sleep(2 * SECOND).await;
        assert_eq!(rung(&store_on(&run, 0)).await?, ["first", "replaced"]);
        assert_eq!(gauge(&alarms, "devts_store_timers_pending").await?, 0);
        Ok(())
    });
}

#[test]
fn timers_fire_in_order_unless_they_are_replaced_or_cancelled() {
    [1, 3].into_iter().for_each(replace_and_cancel);
}

#[test]
#[ignore = "slow"]
fn timers_fire_in_large_stores() {
    [5, 20].into_iter().for_each(replace_and_cancel);
}

#[test]
fn timer_fires_once_across_failovers_and_restarts() {
    Scripted::<Alarms>::checked(3).within(60, async move |run| {
        let first = leader(&run).await;
        for (key, seconds) in [("failover", 1), ("outage", 15), ("later", 30)] {
            set(&store_on(&run, first), key, seconds).await?;
        }
        run.kill(first);
        run.sleep(10 * SECOND).await;
        assert_eq!(rung(&store_on(&run, (first + 1) % 3)).await?, ["failover"]);
        (0..3).for_each(|node| run.power_off(node));
        run.sleep(10 * SECOND).await;
        (0..3).for_each(|node| run.start(node));
        run.sleep(15 * SECOND).await;
        assert_eq!(rung(&store_on(&run, first)).await?, ["failover", "outage", "later"]);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn timers_fire_exactly_once_under_all_faults() {
    let confirmed = Shared::<u64>::default();
    seeds(3).check(|sim: &mut Sim<Store<Alarms>>| {
        let check = checked(sim, 3);
        let confirmed = confirmed.clone();
        sim.cold_start();
        sim.faults(Faults::all());
        must_recover(sim);
        sim.eventually("all timers have fired", 60 * SECOND, move || check.pending_timers() == 0);
        sim.workload(async move |run: Cluster| {
            while !run.is_over() {
                run.sleep(Duration::from_millis(run.below(300))).await;
                let Some(node) = run.pick() else { continue };
                let key = run.below(20).to_string();
                let order = match run.below(30) {
                    0 => Order::Noise("x".repeat(400_000)),
                    1..6 => Order::Cancel(key),
                    _ => Order::Set(key, Duration::from_millis(run.below(5000))),
                };
                if StoreHandle::from(node).apply(order).await.is_ok() {
                    confirmed.with(|confirmed| *confirmed += 1);
                }
            }
            Ok(())
        });
    });
    assert!(confirmed.get() > 100, "too little coverage: only {} commands", confirmed.get());
}

#[test]
fn one_wrong_clock_neither_advances_nor_delays_a_timer() {
    for by_ms in [YEAR_MILLIS, -YEAR_MILLIS] {
        Scripted::<Alarms>::checked(3).within(30, async move |run| {
            let wrong = leader(&run).await;
            let alarms = store_on(&run, wrong);
            set(&alarms, "before", 10).await?;
            jump(&run, [wrong], by_ms)?;
            set(&alarms, "during", 10).await?;
            run.sleep(9 * SECOND).await;
            assert!(rung(&alarms).await?.is_empty());
            run.sleep(2 * SECOND).await;
            assert_eq!(rung(&alarms).await?, ["before", "during"]);
            Ok(())
        });
    }
}

#[test]
fn timers_keep_their_delays_after_a_corrected_jump_of_all_clocks() {
    for nodes in [1, 3] {
        Scripted::<Alarms>::checked(nodes).within(70, async move |run| {
            let first = leader(&run).await;
            jump(&run, 0..nodes, YEAR_MILLIS)?;
            run.sleep(3 * SECOND).await;
            set(&store_on(&run, 0), "during", 5).await?;
            jump(&run, 0..nodes, -YEAR_MILLIS)?;
            run.sleep(10 * SECOND).await;
            set(&store_on(&run, 0), "after", 10).await?;
            set(&store_on(&run, 0), "failover", 20).await?;
            run.sleep(8 * SECOND).await;
            assert_eq!(rung(&store_on(&run, 0)).await?, ["during"]);
            run.sleep(3 * SECOND).await;
            assert_eq!(rung(&store_on(&run, 0)).await?, ["during", "after"]);
            run.kill(first);
            run.start(first);
            run.sleep(20 * SECOND).await;
            assert_eq!(rung(&store_on(&run, 0)).await?, ["during", "after", "failover"]);
            Ok(())
        });
    }
}

#[test]
fn fired_command_can_set_its_timer_again() {
    with_hosts(1, async |world, hosts| {
        let stores = start_all::<Alarms>(&hosts[..3]).await?;
        stores[0].read(|_| ()).await?; // a command gets its time before it waits for the first election
        stores[0].apply(Order::Beat(SECOND)).await??;
        world.sleep(10 * SECOND + SECOND * 9 / 10).await;
        assert_eq!(stores[1].read(|alarms| alarms.beats).await?, 11);

        // A timer without a delay keeps neither commands nor other timers waiting.
        stores[0].apply(Order::Beat(Duration::ZERO)).await??;
        set(&stores[1], "other", 1).await?;
        world.sleep(2 * SECOND).await;
        assert_eq!(rung(&stores[2]).await?, ["other"]);
        Ok(())
    });
}

#[test]
fn commands_are_applied_between_timers_that_are_due_at_once() {
    with_hosts(2, async |world, hosts| {
        let stores = start_all::<Alarms>(&hosts[..3]).await?;
        stores[0].apply(Order::Flood(2000)).await??;
        world.sleep(SECOND / 10).await;
        stores[1].apply(Order::Noise(String::new())).await??;
        let fired = stores[1].read_local(|alarms| alarms.beats).await?;
        assert!((1..2000).contains(&fired), "{fired} timers came before the command");
        world.sleep(5 * SECOND).await;
        assert_eq!(stores[2].read(|alarms| alarms.beats).await?, 2000);
        Ok(())
    });
}

#[test]
fn refused_timer_is_returned_logged_and_counted() {
    with_hosts(3, async |world, hosts| {
        let stores = start_all::<Alarms>(&hosts[..3]).await?;
        let large = Order::Later(Order::Noise("x".repeat(100_000)).into());
        assert_eq!(stores[0].apply(large).await?, Err(TimerError::TooLarge));
        world.sleep(2 * SECOND).await;
        assert_eq!(gauge(&stores[1], "devts_store_timers_refused").await?, 1);
        assert_eq!(logs::count("cannot set a timer"), 3);
        Ok(())
    });
}

#[test]
fn panic_in_a_fired_command_stops_the_nodes_until_the_binary_is_fixed() {
    with_hosts(4, async |world, hosts| {
        let stores = start_all::<Alarms>(&hosts[..3]).await?;
        set(&stores[0], "next", 2).await?;
        stores[0].apply(Order::Later(Order::Panic.into())).await??;
        world.sleep(15 * SECOND).await;
        let mut errors = Vec::new();
        for store in &stores {
            _ = store.node().stop().await;
            errors.extend(store.node().stopped().await.err().map(|error| error.to_string()));
        }
        assert!(errors.len() >= 2 && errors.iter().all(|error| error.contains("bug in user")), "{errors:?}");
        let fixed = start_all::<Alarms<true>>(&hosts[..3]).await?;
        world.sleep(10 * SECOND).await;
        assert_eq!(fixed[0].read(|alarms| alarms.rung.clone()).await?, ["next"]);
        Ok(())
    });
}

async fn restore(hosts: &[sim::Machine], backup: &[u8]) -> Result<Vec<StoreHandle<Alarms>>> {
    let file = Runtime::disk(&hosts[0], "restored".as_ref())?.open("backup")?;
    file.write_at(0, backup)?;
    file.sync()?;
    futures_util::future::try_join_all(hosts.iter().map(|host| start_in(host, "restored"))).await
}

/// One timer is in the compacted state, and one only in the commands after it.
#[test]
#[ignore = "slow"]
fn timers_are_part_of_checkpoints_snapshots_and_backups() {
    with_hosts(5, async |world, hosts| {
        let stores = start_all::<Alarms>(&hosts[..3]).await?;
        set(&stores[0], "compacted", 200).await?;
        force_checkpoints(&stores[0]).await?;
        set(&stores[0], "replayed", 200).await?;
        let backup = download(RemoteStore::new(stores[0].node(), stores[0].node().id())).await?;
        stop_all(&stores).await?;
        let mut stores = start_all::<Alarms>(&hosts[..3]).await?;
        stores.push(start(&hosts[3]).await?);
        world.sleep(210 * SECOND).await;
        for store in &stores {
            assert_eq!(rung(store).await?, ["compacted", "replayed"]);
        }
        assert_eq!(logs::count("different states") + logs::count("does not reproduce"), 0);
        stop_all(&stores).await?;

        let restored = restore(&hosts[..3], &backup).await?;
        world.sleep(10 * SECOND).await;
        assert_eq!(rung(&restored[2]).await?, ["compacted", "replayed"]);
        Ok(())
    });
}

#[test]
fn timer_is_held_until_every_node_can_decode_its_command() {
    with_hosts(6, async |world, hosts| {
        let new = start_all::<Alarms>(&hosts[..3]).await?;
        new[0].apply(Order::Noise(String::new())).await??;
        let old = start::<Earlier>(&hosts[3]).await?;
        old.apply(EarlierOrder::Noise(String::new())).await?;
        set(&new[0], "held", 1).await?;
        world.sleep(5 * SECOND).await;
        assert!(rung(&new[0]).await?.is_empty());
        assert_eq!(logs::count("the timers of `alarms` are held back"), 1);
        assert!(gauge(&new[1], "devts_store_timers_overdue_seconds").await? >= 2);
        old.node().stop().await?;
        wipe(&hosts[3], "store"); // its state is missing the timer
        let upgraded = start::<Alarms>(&hosts[3]).await?;
        world.sleep(15 * SECOND).await;
        assert_eq!(rung(&upgraded).await?, ["held"]);
        Ok(())
    });
}

/// Grows by 1 KiB every ten seconds, from a repeating timer.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Leak(String);

#[derive(Debug, Serialize, Deserialize)]
enum LeakOrder {
    Grow,
    Clear,
}

impl Machine for Leak {
    const NAME: &'static str = "leak";
    const MAX_BYTES: usize = 8 << 10;
    type Command = LeakOrder;
    type Reply = ();

    fn apply(&mut self, order: LeakOrder, at: &mut At) {
        match order {
            LeakOrder::Grow => {
                self.0 += &"x".repeat(1 << 10);
                at.timers::<Self>().set_after("grow", 10 * SECOND, &LeakOrder::Grow).unwrap();
            }
            LeakOrder::Clear => self.0.clear(),
        }
    }

    fn makes_room(order: &LeakOrder) -> bool {
        matches!(order, LeakOrder::Clear)
    }
}

#[test]
fn repeating_timer_is_held_while_the_state_is_far_above_its_limit() {
    with_hosts(8, async |world, hosts| {
        let leak = start_all::<Leak>(&hosts[..3]).await?.remove(0);
        leak.apply(LeakOrder::Grow).await?;
        world.sleep(300 * SECOND).await;
        // The size is measured once a minute.
        assert!(leak.read(|leak| leak.0.len()).await? <= 20 << 10);
        assert!(logs::count("the state exceeds `MAX_BYTES` by more than half") > 0);
        leak.apply(LeakOrder::Clear).await?;
        world.sleep(90 * SECOND).await;
        assert!(leak.read(|leak| !leak.0.is_empty()).await?, "the timer did not resume");
        Ok(())
    });
}

/// The states are equal, so only the timers in the digests reveal the difference.
#[test]
#[ignore = "slow"]
fn node_that_is_missing_a_timer_stops() {
    with_hosts(7, async |_, hosts| {
        let (new, old) = try_join(start_all::<Alarms>(&hosts[..2]), start::<Earlier>(&hosts[2])).await?;
        set(&new[0], "missing", 500).await?;
        let error = old.node().stopped().await.unwrap_err().to_string();
        assert!(error.contains("different states of `alarms`"), "{error}");
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn binary_that_cannot_decode_a_stored_timer_refuses_to_start() {
    with_hosts(8, async |_, hosts| {
        let new = start_all::<Alarms>(&hosts[..3]).await?;
        set(&new[0], "stored", 500).await?;
        force_checkpoints(&new[0]).await?;
        new[2].node().stop().await?;
        let error = format!("{:?}", start::<Earlier>(&hosts[2]).await.map(drop));
        assert!(error.contains("cannot decode the command of the pending timer"), "{error}");
        Ok(())
    });
}

#[test]
#[should_panic(expected = "another type of command")]
fn timers_of_a_machine_with_other_commands_cannot_be_used() {
    let mut at = At::new(1, SECOND);
    at.timers::<Alarms>().set_after("key", SECOND, &Order::Count).unwrap();
    at.timers::<Earlier>();
}
