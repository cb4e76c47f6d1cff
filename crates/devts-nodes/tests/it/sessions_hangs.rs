//! Tests that an instance whose disk or handler hangs neither stops the logins of the others, nor accepts a
//! session that has ended meanwhile.

use crate::session_requests::save_new;
use devts::sim::{Fault, Machine, Shared, World};
use devts::{Process, Result};
use devts_fixtures::{MILLISECOND, SECOND, from_seeds, timeout, try_with_world, with_history};
use devts_nodes::sessions::SessionStore;
use devts_nodes::{Kv, KvHandle};
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;
use tower_sessions::session::Id;

/// The bytes that an fsync counts for on a simulated disk.
const FSYNC_BYTES: u64 = 4096;
const HISTORY: usize = 1 << 20;

#[derive(Clone)]
struct Instance {
    host: Machine,
    process: Process,
    kv: KvHandle,
}

impl Instance {
    fn session(&self, id: Option<Id>) -> Session {
        Session::new(id, Arc::new(SessionStore::new(self.kv.clone()).ids_from(self.host.clone())), None)
    }

    async fn log_in(&self) -> Result<Id> {
        save_new(self.session(None), "user", "Ada").await
    }

    async fn accepts(&self, id: Id) -> bool {
        matches!(self.session(Some(id)).get_value("user").await, Ok(Some(_)))
    }

    /// Lets one fsync take about this long.
    async fn hang_disk(&self, world: &World, time: Duration) {
        self.host.disk().set_speed(Some((FSYNC_BYTES / time.as_secs()).max(1)));
        let kv = self.kv.clone();
        world.spawn(async move { _ = kv.put("hang", "").await });
        world.sleep(20 * MILLISECOND).await;
        self.host.disk().set_speed(None);
    }

    /// A bulk write that starts together with a hang is as slow as its fsync, and so takes hours.
    fn is_disk_still_hanging(&self) -> bool {
        self.process.ready().is_err_and(|why| why.to_string().contains("to its disk has not completed"))
    }

    fn hang_handler(&self, world: &World, time: Duration) {
        let hang = self.kv.node().call(move |_, cx| Box::pin(cx.sleep(time)));
        world.spawn(async move { _ = hang.await });
    }

    /// Writes more than the event history retains.
    async fn write_bulk(&self) {
        for _ in 0..40 {
            _ = self.kv.put("bulk", vec![7; HISTORY / 10]).await;
        }
    }

    async fn serves_within(&self, time: Duration) -> bool {
        let deadline = self.kv.node().now() + time;
        while self.process.ready().is_err() && self.kv.node().now() < deadline {
            self.kv.node().sleep(MILLISECOND).await;
        }
        self.process.ready().is_ok()
    }
}

fn with_instances(seed: u64, count: usize, test: impl AsyncFnOnce(&World, &[Instance]) -> Result) {
    try_with_world(seed, async |world| {
        let mut instances = Vec::new();
        for number in 0..count {
            let host = world.machine(&format!("n{number}"));
            let process = Process::new("n0:4000").with_runtime(host.clone());
            let kv =
                process.join(Kv::default()).config(with_history(HISTORY)).bind(4000).data("kv").await?.into();
            instances.push(Instance { host, process, kv });
        }
        world.sleep(SECOND).await;
        test(world, &instances).await
    });
}

#[test]
fn logins_and_logouts_do_not_wait_for_a_disk_that_hangs_or_is_slow() {
    for fsync in [2, 256] {
        with_instances(1, 3, async |world, instances| {
            let [first, second, sick] = instances else { unreachable!() };
            sick.host.disk().set_speed(Some(FSYNC_BYTES / fsync));
            for round in 0..60 {
                let kv = sick.kv.clone();
                world.spawn(async move { _ = kv.put("share", "").await });
                world.sleep(SECOND).await;
                if round >= 20 {
                    let id = timeout(world, SECOND / 2, first.log_in()).await.expect("it does not wait")?;
                    timeout(world, SECOND / 2, second.session(Some(id)).flush()).await.expect("nor this")?;
                    assert!(!sick.accepts(id).await);
                }
            }
            Ok(())
        });
    }
}

#[test]
fn write_that_changes_nothing_does_not_wait_for_a_slow_disk() {
    with_instances(1, 3, async |world, instances| {
        let [first, _, sick] = instances else { unreachable!() };
        first.kv.put("gone", "").await?;
        first.kv.delete("gone").everywhere().await?;
        sick.hang_disk(world, 8 * SECOND).await;
        let repeated = async { first.kv.delete("gone").everywhere().await };
        timeout(world, SECOND / 2, repeated).await.expect("it does not wait")?;
        Ok(())
    });
}

#[test]
fn instance_that_has_stepped_aside_refuses_logins() {
    with_instances(1, 3, async |world, instances| {
        let sick = &instances[2];
        sick.hang_disk(world, 120 * SECOND).await;
        world.sleep(20 * SECOND).await;
        let error = timeout(world, SECOND, sick.log_in()).await.expect("it does not wait").unwrap_err();
        assert!(error.to_string().contains("has stepped aside"), "{error}");
        Ok(())
    });
}

#[test]
fn instance_that_has_stepped_aside_loads_no_session_until_it_has_the_logouts_of_a_failed_peer() {
    with_instances(1, 3, async |world, instances| {
        let [first, second, sick] = instances else { unreachable!() };
        let ended = first.log_in().await?;
        let kept = first.log_in().await?;
        sick.hang_disk(world, 120 * SECOND).await;
        world.sleep(20 * SECOND).await;
        let error = sick.session(Some(kept)).load().await.unwrap_err().to_string();
        assert!(error.contains("has stepped aside"), "{error}");
        first.write_bulk().await;
        first.session(Some(ended)).flush().await?;
        first.write_bulk().await;
        second.kv.put("last", "").everywhere().await?;
        world.apply(&Fault::kill(first.host.id()))?;
        assert!(sick.serves_within(200 * SECOND).await, "{:?}", sick.process.ready());
        assert_eq!((sick.accepts(ended).await, sick.accepts(kept).await), (false, true));
        Ok(())
    });
}

/// What the clients have been told.
#[derive(Clone, Default)]
struct Confirmed {
    logouts: Vec<Id>,
    /// The keys that were put with `everywhere`.
    keys: Vec<String>,
    violations: Vec<String>,
}

fn below(world: &World, limit: usize) -> usize {
    (world.random() % limit as u64) as usize
}

/// Returns the last item, or sometimes an earlier one.
fn recent<T: Clone>(world: &World, items: &[T]) -> Option<T> {
    let age = if below(world, 2) == 0 { 0 } else { below(world, 200) };
    items.iter().rev().nth(age).cloned()
}

/// Logs in and out, and writes keys. The session is old enough to have reached an instance that hangs now.
async fn browse(world: World, instance: Instance, mut sessions: Vec<Id>, confirmed: Shared<Confirmed>) {
    loop {
        world.sleep(MILLISECOND * below(&world, 2000) as u32).await;
        if let Some(id) = sessions.pop()
            && instance.session(Some(id)).flush().await.is_ok()
        {
            confirmed.with(|confirmed| confirmed.logouts.push(id));
        }
        if let Ok(id) = instance.log_in().await {
            sessions.insert(0, id);
        }
        let key = format!("key/{}", world.random());
        if instance.kv.put(key.clone(), "").everywhere().await.is_ok() {
            confirmed.with(|confirmed| confirmed.keys.push(key));
        }
    }
}

/// Checks one instance against what was confirmed before the check began. A session is loaded even while the
/// instance fails its probe, because a load balancer notices that late.
async fn check(world: World, instance: Instance, confirmed: Shared<Confirmed>) {
    let (logout, key) =
        confirmed.with(|confirmed| (recent(&world, &confirmed.logouts), recent(&world, &confirmed.keys)));
    let serves = instance.process.can_serve().is_ok();
    let name = format!("{:?} at {:?}", instance.host.id(), world.now());
    if let Some(id) = logout
        && instance.accepts(id).await
    {
        confirmed.with(|confirmed| confirmed.violations.push(format!("{name} accepts an ended session")));
    }
    if let Some(key) = key.filter(|_| serves)
        && matches!(instance.kv.get(&key).await, Ok(None))
    {
        confirmed.with(|confirmed| confirmed.violations.push(format!("{name} serves without {key}")));
    }
}

/// Starts a hang that ends around the time at which a node steps aside, or much later. Returns its length.
async fn hang_at_random(world: &World, instance: &Instance) -> Duration {
    let seconds = if below(world, 3) == 0 { below(world, 60) } else { below(world, 6) };
    let extra = SECOND * seconds as u32;
    if below(world, 3) == 0 {
        instance.hang_handler(world, 73 * SECOND + extra);
        73 * SECOND + extra
    } else {
        instance.hang_disk(world, 14 * SECOND + extra).await;
        14 * SECOND + extra
    }
}

fn slow_down_a_link(world: &World, instances: &[Instance]) -> Result {
    let sender = below(world, instances.len());
    let receiver = (sender + 1 + below(world, instances.len() - 1)) % instances.len();
    let [from, to] = [sender, receiver].map(|index| vec![instances[index].host.id()].into());
    let latency = MILLISECOND * below(world, 200) as u32;
    let rate = Some(300_000 << below(world, 8));
    Ok(world.apply(&Fault::Slow { from, to, both: false, latency, jitter: Duration::ZERO, rate })?)
}

#[test]
fn no_instance_misses_a_confirmed_logout_or_write_whenever_hangs_start_and_end() {
    from_seeds("cargo test -p devts-nodes --test it sessions_hangs", |seed| {
        with_instances(seed, 3 + seed as usize % 3, async |world, instances| {
            let confirmed = Shared::<Confirmed>::default();
            for instance in instances {
                let mut sessions = Vec::new();
                for _ in 0..60 {
                    sessions.push(instance.log_in().await?);
                }
                world.spawn(browse(world.clone(), instance.clone(), sessions, confirmed.clone()));
            }
            let has_stepped_aside = Shared::<bool>::default();
            world.spawn(watch(
                world.clone(),
                instances.to_vec(),
                confirmed.clone(),
                has_stepped_aside.clone(),
            ));
            let mut sick = &instances[0];
            for _ in 0..8 {
                slow_down_a_link(world, instances)?;
                let length = hang_at_random(world, sick).await;
                if below(world, 2) == 0 {
                    let writer = instances[below(world, instances.len())].clone();
                    world.spawn(async move { writer.write_bulk().await });
                }
                // The next hang starts shortly before, during or after the return.
                world.sleep(length - 2 * SECOND + MILLISECOND * below(world, 18_000) as u32).await;
                sick = [sick, &instances[below(world, instances.len())]][below(world, 2)];
            }
            for instance in instances {
                let serves = instance.serves_within(900 * SECOND).await;
                assert!(serves || instance.is_disk_still_hanging(), "{:?}", instance.process.ready());
            }
            assert_eq!(confirmed.get().violations.first(), None);
            assert!(has_stepped_aside.get());
            Ok(())
        });
    });
}

async fn watch(
    world: World,
    all: Vec<Instance>,
    confirmed: Shared<Confirmed>,
    has_stepped_aside: Shared<bool>,
) {
    loop {
        world.sleep(MILLISECOND * below(&world, 200) as u32).await;
        for instance in &all {
            world.spawn(check(world.clone(), instance.clone(), confirmed.clone()));
        }
        if all[0].kv.node().view().iter().any(|member| !member.ready) {
            has_stepped_aside.set(true);
        }
    }
}
