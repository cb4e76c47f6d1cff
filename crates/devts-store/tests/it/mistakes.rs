//! Tests that bugs in a state machine, wrong clocks and pauses are contained and reported.

use devts::Result;
use devts::errors::StopError;
use devts::rt::Runtime;
use devts::sim::{self, Fault};
use devts_fixtures::store::download;
use devts_fixtures::store::hosts::{leader_among, start, start_all, start_in, stop_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, Machine, RemoteStore, StoreError, StoreHandle};
use futures_util::future::{join3, try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// `FACTOR` is 1 in a correct binary.
#[derive(Default, Serialize, Deserialize)]
struct Ledger<const FACTOR: u64 = 1> {
    sum: u64,
    ballast: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Add(u64),
    /// Non-deterministic: adds a different number each time it is applied.
    AddAnything,
    Grow(String),
    /// Grows only the Raft log.
    Pad(String),
    Panic,
}

static ANYTHING: AtomicU64 = AtomicU64::new(1);

impl<const FACTOR: u64> Machine for Ledger<FACTOR> {
    const NAME: &'static str = "ledger";
    type Command = Entry;
    type Reply = Duration;

    fn apply(&mut self, entry: Entry, at: &mut At) -> Duration {
        match entry {
            Entry::Add(amount) => self.sum += FACTOR * amount,
            Entry::AddAnything => self.sum += ANYTHING.fetch_add(1, Relaxed),
            Entry::Grow(text) => self.ballast.push(text),
            Entry::Pad(_) => {}
            Entry::Panic => panic!("division by zero"),
        }
        at.time()
    }
}

async fn grow(ledger: &StoreHandle<Ledger>, megabytes: usize) -> Result {
    for _ in 0..megabytes {
        ledger.apply(Entry::Grow("x".repeat(1_000_000))).await?;
    }
    Ok(())
}

#[test]
fn panic_in_a_read_fails_only_that_call() {
    with_hosts(1, async |world, hosts| {
        let ledger = start_all::<Ledger>(&hosts[..3]).await?.remove(0);
        ledger.apply(Entry::Add(7)).await?;
        let broken = |_: &Ledger| -> u64 { panic!("no such account") };
        let expected = StoreError::Panicked { message: "no such account".into() };
        assert_eq!(ledger.read(broken).await, Err(expected.clone()));
        assert_eq!(ledger.read_local(broken).await, Err(expected.clone()));
        assert_eq!(ledger.observe(broken).await.err(), Some(expected));
        world.take_panics();
        assert_eq!(ledger.read(|ledger| ledger.sum).await, Ok(7));
        Ok(())
    });
}

#[test]
fn panic_in_apply_ends_main_with_its_message() {
    with_hosts(2, async |world, hosts| {
        let ledgers = start_all::<Ledger>(&hosts[..3]).await?;
        ledgers[0].apply(Entry::Add(1)).await?;
        let ledger = &ledgers[leader_among(&ledgers).await];
        assert!(ledger.apply(Entry::Panic).await.is_err());
        let error = ledger.node().stopped().await.unwrap_err();
        assert!(error.to_string().contains("division by zero"), "{error}");
        world.take_panics();
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn nondeterminism_in_a_large_state_is_reported_and_backups_hold_the_served_state() {
    with_hosts(3, async |world, hosts| {
        let ledgers = start_all::<Ledger>(&hosts[..3]).await?;
        grow(&ledgers[0], 3).await?;
        for _ in 0..3 {
            ledgers[0].apply(Entry::AddAnything).await?;
            world.sleep(45 * SECOND).await;
        }
        assert_eq!(logs::count("No node is stopped"), 3);
        ledgers[0].apply(Entry::AddAnything).await?;
        let served = ledgers[1].read(|ledger| ledger.sum).await?;
        let backup = download(RemoteStore::new(ledgers[0].node(), ledgers[1].node().id())).await?;
        stop_all(&ledgers).await?;

        let file = Runtime::disk(&hosts[3], "store".as_ref())?.open("backup")?;
        file.write_at(0, &backup)?;
        file.sync()?;
        let restored = hosts[2..].iter().zip(["empty", "store", "store"]);
        let restored = restored.map(|(host, directory)| start_in::<Ledger>(host, directory));
        for ledger in try_join_all(restored).await? {
            assert_eq!(ledger.read(|ledger| ledger.sum).await?, served);
        }
        Ok(())
    });
}

/// The first difference is between replays, which prove nothing about the served states.
#[test]
#[ignore = "slow"]
fn node_with_a_large_wrong_state_stops_only_once_served_states_were_compared() {
    with_hosts(4, async |world, hosts| {
        let (right, wrong) =
            try_join(start_all::<Ledger>(&hosts[..2]), start::<Ledger<2>>(&hosts[2])).await?;
        grow(&right[0], 3).await?;
        while logs::count("No node is stopped") == 0 {
            right[0].apply(Entry::Add(1)).await?;
            world.sleep(10 * SECOND).await;
        }
        assert!(wrong.read(|ledger| ledger.sum).await.is_ok());
        for _ in 0..7 {
            right[0].apply(Entry::Add(1)).await?;
            world.sleep(10 * SECOND).await;
        }
        assert!(matches!(wrong.node().stop().await, Err(StopError::Failed { .. })));
        assert_eq!(right[0].read(|ledger| ledger.sum).await?, right[1].read(|ledger| ledger.sum).await?);
        Ok(())
    });
}

#[test]
fn divergence_in_the_last_command_is_found_while_the_store_is_idle() {
    with_hosts(5, async |world, hosts| {
        let (right, wrong) =
            try_join(start_all::<Ledger>(&hosts[..2]), start::<Ledger<2>>(&hosts[2])).await?;
        grow(&right[0], 3).await?;
        right[0].apply(Entry::Add(1)).await?;
        world.sleep(70 * SECOND).await;
        assert!(matches!(wrong.node().stop().await, Err(StopError::Failed { .. })));
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn one_wrong_clock_does_not_move_the_agreed_time() {
    for (wrong, by_ms) in [(0, 3_600_000), (1, 3_600_000), (2, 3_600_000), (0, -3_600_000), (2, -3_600_000)] {
        with_hosts(6, async |world, hosts| {
            let check = async |ledger: &StoreHandle<Ledger>| {
                world.sleep(3 * SECOND).await;
                let time = ledger.apply(Entry::Add(1)).await.unwrap();
                let error = time.abs_diff(hosts[4].wall());
                assert!(error < SECOND, "off by {error:?} with clock {wrong} off by {by_ms} ms");
            };
            let mut ledgers = start_all::<Ledger>(&hosts[..3]).await?;
            check(&ledgers[0]).await;
            world.apply(&Fault::WallJump { node: hosts[wrong].id(), by_ms })?;
            for ledger in &ledgers {
                check(ledger).await;
            }
            assert_eq!(logs::count("the median of its store's nodes"), 1);

            ledgers[wrong].node().stop().await?;
            ledgers[wrong] = start(&hosts[wrong]).await?;
            let first = ledgers[wrong].apply(Entry::Add(1)).await?;
            assert!(first <= hosts[4].wall(), "the first command after a restart is from the future");

            ledgers[(wrong + 1) % 3].node().stop().await?;
            check(&ledgers[wrong]).await;
            Ok(())
        });
    }
}

#[test]
fn clock_that_is_set_back_does_not_freeze_the_time_of_two_nodes() {
    with_hosts(8, async |world, hosts| {
        let ledgers = start_all::<Ledger>(&hosts[..3]).await?;
        ledgers[0].apply(Entry::Add(1)).await?;
        stop_all(&ledgers).await?;
        world.apply(&Fault::WallJump { node: hosts[1].id(), by_ms: -3_600_000 })?;
        for ledger in start_all::<Ledger>(&hosts[..2]).await? {
            world.sleep(5 * SECOND).await;
            assert!(ledger.apply(Entry::Add(1)).await?.abs_diff(hosts[4].wall()) < SECOND);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn first_command_after_a_restart_gets_its_reply_although_the_node_is_far_behind() {
    for (seed, needs_snapshot) in [(0, true), (1, true), (0, false)] {
        with_hosts(seed, async |_, hosts| {
            let ledgers = start_all::<Ledger>(&hosts[..3]).await?;
            // Nodes retain their Raft log on disk once a compaction has measured more than 4 MiB.
            grow(&ledgers[0], if needs_snapshot { 1 } else { 8 }).await?;
            let absent = (leader_among(&ledgers).await + 1) % 3;
            ledgers[absent].node().stop().await?;
            for _ in 0..6 {
                let entry = if needs_snapshot { Entry::Pad } else { Entry::Grow };
                ledgers[(absent + 1) % 3].apply(entry("x".repeat(1_000_000))).await?;
            }
            logs::capture();
            let restarted = start::<Ledger>(&hosts[absent]).await?;
            restarted.apply(Entry::Add(1)).await?;
            assert_eq!(restarted.read(|ledger| ledger.sum).await?, 1);
            assert_eq!(logs::count("received a snapshot"), usize::from(needs_snapshot));
            Ok(())
        });
    }
}

/// The nodes are paused in the middle of a disk write.
#[test]
#[ignore = "slow"]
fn writes_resume_promptly_after_a_majority_was_paused() {
    for seed in 0..6 {
        with_hosts(seed, async |world, hosts| {
            let ledgers = start_all::<Ledger>(&hosts[..3]).await?;
            ledgers[0].apply(Entry::Add(1)).await?;
            let slow = |host: &sim::Machine| sim::Machine::disk(host).set_speed(Some(4096 * 50));
            hosts.iter().for_each(slow); // an fsync takes 20 ms
            let leader = leader_among(&ledgers).await;
            let paused = [leader, (leader + 1) % 3];
            let running = &ledgers[(leader + 2) % 3];
            let write = async || {
                for _ in 0..20 {
                    _ = running.put("key", "value").await;
                }
            };
            let pause = async {
                world.sleep(SECOND / 10 + SECOND / 200 * seed as u32).await;
                for at in paused {
                    world.apply(&Fault::pause(hosts[at].id(), 6 * SECOND)).unwrap();
                }
                world.sleep(6 * SECOND).await;
                let resumed = world.now();
                running.put("after", "pause").await.unwrap();
                world.now() - resumed
            };
            let (_, (), took) = join3(write(), write(), pause).await;
            assert!(took < 3 * SECOND, "seed {seed}: writes resumed after {took:?} of virtual time");
            Ok(())
        });
    }
}
