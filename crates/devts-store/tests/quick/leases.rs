//! Tests of how a lease is released or lost, and when the next holder can start.

use crate::directories::start;
use devts::operations::Task;
use devts::sim::{Fault, MachineId, Run, Shared};
use devts::{Cluster, Result};
use devts_fixtures::store::stores::{leader, start as start_one_of_three, start_single_node, store_on};
use devts_fixtures::store::workload::Scripted;
use devts_fixtures::{logs, wait_while};
use devts_store::{
    Lease, LeaseBuilder, LeaseInfo, Leases, RemoteStore, Store, StoreError, StoreHandle, leases,
};
use futures_util::future::{Either, join, select};
use std::future::pending;
use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

async fn current(node: &Cluster) -> Result<Vec<LeaseInfo>> {
    loop {
        if let Some(Leases::Current(leases)) = leases(node).await? {
            return Ok(leases);
        }
        node.sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until the leases satisfy a predicate.
async fn until(node: &Cluster, holds: impl Fn(&[LeaseInfo]) -> bool) -> Result {
    while !holds(&current(node).await?) {
        node.sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Spawns lease work that blocks a thread until the returned sender is dropped.
async fn block(node: &devts::NodeHandle<Store>) -> (devts::operations::Task, Sender<()>) {
    let (begun, has_begun) = channel();
    let (end, ended) = channel::<()>();
    let ended: Arc<Mutex<Receiver<()>>> = Arc::new(Mutex::new(ended));
    let work = StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
        let closure = move || {
            _ = begun.send(());
            _ = ended.lock().unwrap().recv();
        };
        Ok(lease.unblock(closure).await?)
    });
    while has_begun.try_recv().is_err() {
        node.sleep(Duration::from_millis(10)).await;
    }
    (work, end)
}

/// Otherwise another node could start while the closure is still running.
#[test]
fn blocking_closure_keeps_the_lease_until_it_returns() -> Result {
    let directory = std::env::temp_dir().join(format!("devts-lease-closure-{}", std::process::id()));
    devts::block_on(async {
        let node = start(&directory).await?;
        let (work, end) = block(&node).await;
        let before = current(&node).await?[0].until;
        work.cancel();
        until(&node, |leases| leases[0].until > before).await?; // the lease is still being renewed
        drop(end);
        until(&node, <[LeaseInfo]>::is_empty).await?;

        let (_, end) = block(&node).await;
        node.stop().await?;
        let node = start(&directory).await?;
        until(&node, |leases| !leases.is_empty()).await?;
        drop(end);
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// Otherwise a task that the work has spawned would keep running alongside the next holder.
#[test]
fn released_lease_is_not_valid() -> Result {
    let directory = std::env::temp_dir().join(format!("devts-lease-clone-{}", std::process::id()));
    devts::block_on(async {
        let node = start(&directory).await?;
        let (sender, clones) = channel();
        StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
            sender.send(lease)?;
            Err(devts::Error::msg("injected"))
        });
        let next = async || loop {
            match clones.try_recv() {
                Ok(lease) => break lease,
                Err(_) => node.sleep(Duration::from_millis(10)).await,
            }
        };
        let first = next().await;
        let second = next().await;
        assert!(second.fence() > first.fence());
        assert!(!first.is_valid());
        assert_eq!(first.once(1).await, Err(StoreError::LeaseLost));
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// This happens after a handover to a node whose clock is behind.
#[test]
fn once_rejects_numbers_below_the_last_one() -> Result {
    let directory = std::env::temp_dir().join(format!("devts-lease-numbers-{}", std::process::id()));
    devts::block_on(async {
        let node = start(&directory).await?;
        let (done, all) = channel();
        StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
            for number in [5, 3, 4, 6] {
                done.send(lease.once(number).await?)?;
            }
            Ok(())
        });
        let mut answers = Vec::new();
        while answers.len() < 4 {
            answers.extend(all.try_iter());
            node.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(answers, [true, false, false, true]);
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// The first holder's clock was ahead. Its successor replays a few old numbers, which is normal, and then
/// stays behind, which must be logged once.
#[test]
#[ignore = "slow"]
fn persistently_rejected_once_number_is_logged() {
    Scripted::on(3, start_one_of_three).within(300, async move |run| {
        logs::capture();
        let (task, lease) = acquire(&run, store_on(&run, 0).lease("job")).await;
        assert!(lease.once(8).await?);
        task.cancel();
        let (_task, lease) = acquire(&run, store_on(&run, 1).lease("job")).await;
        for number in 6..9 {
            run.sleep(Duration::from_secs(3)).await;
            assert!(!lease.once(number).await?);
        }
        run.sleep(Duration::from_secs(60)).await;
        assert_eq!(logs::count("skips the number"), 0, "catching up must not be logged");

        assert!(!lease.once(7).await?);
        run.sleep(Duration::from_secs(20)).await;
        assert_eq!(logs::count("skips the number 7, because 8 was already used"), 1);
        run.sleep(Duration::from_secs(60)).await;
        assert!(!lease.once(8).await?);
        run.sleep(Duration::from_secs(60)).await;
        assert!(lease.once(9).await?);
        assert_eq!(logs::count("skips the number"), 1);
        Ok(())
    });
}

/// The node is busy, so the closure's turn comes only after the lease has expired.
#[test]
fn blocking_closure_does_not_start_after_the_lease_expires() {
    Scripted::on(1, start_single_node).within(20, async move |run| {
        let node = run.node(0).expect("the node is running");
        let builder = StoreHandle::from(node.clone()).lease("job").duration(Duration::from_secs(1));
        let (_, lease) = acquire(&run, builder).await;
        let busy = node.call(|_, cx| Box::pin(async move { cx.sleep(Duration::from_secs(3)).await }));
        let (busy, closure) = join(busy, lease.unblock(|| ())).await;
        busy?;
        assert_eq!(closure, Err(StoreError::LeaseLost));
        Ok(())
    });
}

/// Without a backoff, the nodes would pass the lease around in a tight loop, and flood the store and the log.
#[test]
fn failing_work_restarts_with_exponential_backoff() {
    Scripted::on(1, start_single_node).within(150, async move |run| {
        logs::capture();
        let begun = Shared::<Vec<Duration>>::default();
        let recorded = begun.clone();
        let clock = run.clone();
        store_on(&run, 0).lease("job").spawn(async move |_lease| {
            recorded.with(|begun| begun.push(clock.now()));
            if recorded.with(|begun| begun.len()) == 6 {
                clock.sleep(Duration::from_secs(40)).await; // long enough to reset the backoff
            }
            Err(devts::Error::msg("injected"))
        });
        run.sleep(Duration::from_secs(85)).await;
        let begun = begun.get();
        let pauses: Vec<u64> = begun.windows(2).map(|two| (two[1] - two[0]).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 41, 2, 4]);
        assert_eq!(logs::count("the work of lease \"job\" failed: injected"), 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn a_lease_that_is_given_up_goes_to_another_node() {
    Scripted::on(3, start_one_of_three).within(60, async move |run| {
        let owners = Shared::<Vec<usize>>::default();
        for at in 0..2 {
            let owners = owners.clone();
            let store = store_on(&run, at);
            store.clone().lease("job").spawn(async move |lease| {
                owners.with(|owners| owners.push(at));
                store.node().sleep(Duration::from_secs(5)).await;
                lease.give_up();
                assert!(!lease.is_valid());
                Ok(())
            });
        }
        while owners.with(|owners| owners.len()) < 5 {
            run.sleep(Duration::from_millis(100)).await;
        }
        assert!(run.now() < Duration::from_secs(30), "no node should wait for the lease to expire");
        assert!(owners.get().windows(2).all(|two| two[0] != two[1]), "{:?}", owners.get());
        Ok(())
    });
}

/// The job switches from numbering by the minute to numbering by the hour.
#[test]
fn renumber_works_while_the_lease_is_held() {
    Scripted::on(3, start_one_of_three).within(60, async move |run| {
        let builder = |at| store_on(&run, at).lease("job");
        let (task, lease) = acquire(&run, builder(0)).await;
        let fence = lease.fence();
        assert!(lease.once(30_000_000).await?);
        assert!(!lease.once(500_000).await?);
        builder(1).renumber().await?;
        run.sleep(Duration::from_secs(5)).await; // let the holder's next renewal see the reset
        assert!(lease.once(500_000).await?);
        assert_eq!(lease.fence(), fence);
        builder(1).renumber().await?;
        task.cancel(); // before the holder has renewed the lease

        let (_task, lease) = acquire(&run, builder(1)).await;
        assert!(lease.fence() > fence);
        assert!(lease.once(3).await?, "releasing the lease must not restore the old number");
        Ok(())
    });
}

/// Spawns work that never completes, and waits until it holds the lease.
async fn acquire(run: &Run<Store>, builder: LeaseBuilder) -> (Task, Lease) {
    let leases = Shared::<Vec<Lease>>::default();
    let acquired = leases.clone();
    let task = builder.spawn(async move |lease| {
        acquired.with(|acquired| acquired.push(lease));
        pending().await
    });
    loop {
        run.sleep(Duration::from_millis(10)).await;
        if let Some(lease) = leases.with(Vec::pop) {
            return (task, lease);
        }
    }
}

/// Acquires a lease on this node, and returns how long that took.
async fn begin(run: &Run<Store>, node: usize, name: &str) -> Duration {
    let store = store_on(run, node);
    let started = run.now();
    acquire(run, store.lease(name)).await;
    run.now() - started
}

/// The holder cancels `once` at random moments. It then either retries, or releases the lease and leaves the
/// retry to the other node.
#[test]
#[ignore = "slow"]
fn cancelled_once_can_be_retried() {
    Scripted::on(3, start_one_of_three).within(100, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        let answers = Shared::<Vec<bool>>::default();
        for node in 0..2 {
            let node = run.node(node).expect("the node is running");
            let run = run.clone();
            let answers = answers.clone();
            StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
                while answers.with(|answers| answers.len()) < 40 {
                    let number = answers.with(|answers| answers.len() as u64);
                    let pause = node.sleep(Duration::from_millis(run.below(30)));
                    let answer = match select(pin!(lease.once(number)), pin!(pause)).await {
                        Either::Left((answer, _)) => answer?,
                        Either::Right(_) if run.below(8) == 0 => {
                            return Err(devts::Error::msg("injected"));
                        }
                        Either::Right(_) => lease.once(number).await?,
                    };
                    answers.with(|answers| answers.push(answer));
                    if lease.once(number).await? {
                        answers.with(|answers| answers[number as usize] = false);
                    }
                }
                Ok(())
            });
        }
        while answers.with(|answers| answers.len()) < 40 {
            run.sleep(Duration::from_millis(100)).await;
        }
        assert!(answers.with(|answers| answers.iter().all(|is_first| *is_first)), "each job runs once");
        Ok(())
    });
}

/// The holder's wall clock is stepped. A blocking closure that checks `is_valid` must not have to abort
/// because of that.
#[test]
#[ignore = "slow"]
fn lease_survives_wall_clock_jumps() {
    Scripted::on(3, start_one_of_three).within(60, async move |run| {
        let builder = store_on(&run, 0).lease("job");
        let (_, lease) = acquire(&run, builder).await;
        let jump = |by_ms| run.apply(&Fault::WallJump { node: MachineId(0), by_ms });
        for by_ms in [600, -600, 2000] {
            jump(by_ms)?;
            assert!(lease.is_valid(), "after a step of {by_ms} ms");
            run.sleep(Duration::from_secs(5)).await;
        }
        jump(3_600_000)?;
        assert!(!lease.is_valid(), "the machine may have been suspended");
        run.sleep(Duration::from_millis(500)).await;
        assert!(lease.is_valid(), "the lease was renewed at once");
        Ok(())
    });
}

/// A node stops at a random moment while it is acquiring a lease. The next holder must not have to wait for
/// the lease to expire.
#[test]
#[ignore = "slow"]
fn stop_during_acquisition_releases_the_lease() {
    Scripted::on(3, start_one_of_three).within(120, async move |run| {
        for number in 0..10 {
            let name = format!("job/{number}");
            let node = run.node(0).expect("the node is running");
            let store = StoreHandle::from(node.clone());
            store.put("ready", "").await?;
            store.lease(&name).spawn(async |_lease| pending().await);
            run.sleep(Duration::from_millis(run.below(30))).await;
            node.stop().await?;
            let took = begin(&run, 1, &name).await;
            assert!(took < Duration::from_secs(4), "lease {number} took {took:?}");
            run.start(0);
            wait_while(run.cluster().world(), Duration::from_millis(10), || run.down() > 0).await;
        }
        Ok(())
    });
}

/// The competing task is cancelled at a random moment, possibly with its grant in flight. The next holder
/// must not have to wait for the lease to expire.
#[test]
#[ignore = "slow"]
fn cancellation_during_acquisition_releases_the_lease() {
    Scripted::on(3, start_one_of_three).within(60, async move |run| {
        let first = store_on(&run, 0);
        first.put("founded", "").await?;
        for number in 0..20 {
            let name = format!("job/{number}");
            let task = first.lease(&name).spawn(async |_lease| pending().await);
            run.sleep(Duration::from_millis(run.below(30))).await;
            task.cancel();
            let took = begin(&run, 1, &name).await;
            assert!(took < Duration::from_secs(2), "lease {number} took {took:?}");
        }
        Ok(())
    });
}

/// The holder releases the lease while the leader's disk hangs. A new leader is elected after about 2 s.
#[test]
#[ignore = "slow"]
fn lease_is_released_even_if_the_leaders_disk_hangs() {
    Scripted::on(3, start_one_of_three).within(40, async move |run| {
        store_on(&run, 0).put("founded", "").await?;
        let at = leader(&run).await;
        let owner = store_on(&run, (at + 1) % 3);
        let (task, _) = acquire(&run, owner.lease("job")).await;
        run.cluster().machine(at).expect("the host exists").disk().set_speed(Some(1));
        run.sleep(Duration::from_millis(300)).await;
        task.cancel();
        let took = begin(&run, (at + 2) % 3, "job").await;
        assert!(took < Duration::from_secs(7), "it took {took:?}");
        run.cluster().machine(at).expect("the host exists").disk().set_speed(None);
        run.kill(at);
        run.start(at);
        Ok(())
    });
}

/// Otherwise leases with a date in their name would fill the store.
#[test]
#[ignore = "slow"]
fn forget_deletes_a_lease_only_if_it_is_not_held() {
    Scripted::on(3, start_one_of_three).within(60, async move |run| {
        let store = store_on(&run, 0);
        store.put("founded", "").await?;
        let done = Shared::<bool>::default();
        let is_done = done.clone();
        store.lease("2026-12-23").spawn(async move |lease| {
            done.set(lease.once(5).await?);
            Ok(())
        });
        wait_while(run.cluster().world(), Duration::from_millis(10), || !is_done.get()).await;
        run.sleep(Duration::from_secs(1)).await;
        assert_eq!(current(store.node()).await?.len(), 1);
        assert_eq!(store.lease("2026-12-23").forget().await, Ok(true));

        begin(&run, 1, "job").await;
        assert_eq!(store.lease("job").forget().await, Ok(false));
        run.kill(1);
        while store.lease("job").forget().await != Ok(true) {}
        run.start(1);
        assert_eq!(current(store.node()).await?, []);
        Ok(())
    });
}

/// Forgetting the lease has to wait until it expires, so the remote client needs a long enough timeout.
#[test]
#[ignore = "slow"]
fn remote_forget_waits_for_the_lease_of_a_failed_holder_to_expire() {
    Scripted::on(3, start_one_of_three).within(300, async move |run| {
        let owner = store_on(&run, 1);
        acquire(&run, owner.lease("job").duration(Duration::from_secs(100))).await;
        run.kill(1);
        let node = run.node(0).expect("the node is running");
        let remote = RemoteStore::new(&node, node.id());
        let early = remote.clone().within(Duration::from_secs(20)).forget_lease("job").await;
        assert!(early.is_err_and(|error| error.to_string().contains("may still have it")));
        assert_eq!(remote.within(Duration::from_secs(125)).forget_lease("job").await, Ok(true));
        run.start(1);
        Ok(())
    });
}

/// Leases with `once` numbers have filled the store. Without a log line, a job would not run and nothing
/// would say why.
#[test]
#[ignore = "slow"]
fn failure_to_acquire_a_lease_in_a_full_store_is_logged() -> Result {
    logs::capture();
    let directory = std::env::temp_dir().join(format!("devts-lease-full-{}", std::process::id()));
    devts::block_on(async {
        let node = start(&directory).await?;
        let (done, all) = channel();
        let is_full = || logs::contain("the store is full");
        for number in 0.. {
            let name = format!("{}/{number}", "long".repeat(50_000));
            let done = done.clone();
            StoreHandle::from(node.clone()).lease(&name).spawn(async move |lease| {
                done.send(lease.once(1).await?)?;
                Ok(())
            });
            while all.try_recv().is_err() && !is_full() {
                node.sleep(Duration::from_millis(10)).await;
            }
            if is_full() {
                break;
            }
        }
        // Leases do not count towards the limit of the map.
        StoreHandle::from(node.clone()).put("a", vec![0; 1 << 20]).await?;
        Ok(node.stop().await?)
    })?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// A node's first grant is committed, but the response is lost and the grant expires. The node is partitioned
/// again during its retry, and must not take the old grant for a valid lease.
#[test]
#[ignore = "slow"]
fn late_discovery_of_an_expired_grant_does_not_create_a_second_holder() {
    Scripted::on(3, start_one_of_three).within(200, async move |run| {
        let stores = [0, 1, 2].map(|node| store_on(&run, node));
        stores[0].put("founded", "").await?;
        let at = leader(&run).await;
        let [cut, other] = [1, 2].map(|next| (at + next) % 3);
        let job = |node: usize| stores[node].lease("job").duration(Duration::from_secs(30));
        let sides = || ([at, other].map(MachineId).into(), MachineId(cut).into());
        let work_once = async |number| -> Result {
            let (task, lease) = acquire(&run, job(other)).await;
            assert!(lease.once(number).await?);
            task.cancel();
            run.sleep(Duration::from_secs(1)).await;
            Ok(())
        };
        work_once(0).await?;
        let (from, to) = sides();
        let leases = Shared::<Vec<Lease>>::default();
        run.apply(&Fault::Cut { from, to, both: false })?;
        let taken = leases.clone();
        job(cut).spawn(async move |lease| {
            taken.with(|taken| taken.push(lease));
            pending().await
        });
        work_once(1).await?;
        run.apply(&Fault::Heal)?;
        let (from, to) = sides();
        let latency = Duration::from_millis(100);
        let jitter = Duration::ZERO;
        run.apply(&Fault::Slow { from, to, both: true, latency, jitter, rate: None })?;
        stores[cut].get("founded").await?;
        run.sleep(Duration::from_millis(run.below(400))).await;
        let (from, to) = sides();
        run.apply(&Fault::Cut { from, to, both: true })?;
        let (_task, lease) = acquire(&run, job(other)).await;
        run.sleep(Duration::from_secs(11)).await;
        run.apply(&Fault::Heal)?;
        for _ in 0..1000 {
            run.sleep(Duration::from_millis(10)).await;
            let others = leases.with(|leases| leases.iter().filter(|other| other.is_valid()).count());
            assert!(!lease.is_valid() || others == 0, "two nodes hold the lease");
        }
        Ok(())
    });
}
