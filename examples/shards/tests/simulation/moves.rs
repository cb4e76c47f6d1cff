//! Moves random shards between two groups, and checks that every key stays linearizable.

use crate::clients::{Clients, KEYS};
use crate::fleet::{Fleet, GROUPS, HOSTS, Numbers};
use devts::sim::host::Rng;
use devts::sim::{Fault, MachineId};
use devts_fixtures::with_world;
use devts_fixtures::{MILLISECOND, from_seeds};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Day {
    /// The operator follows the manual, and nothing fails. No call may fail either.
    Calm,
    /// The operator follows the manual, while instances crash, pause and are cut off.
    Stormy,
    /// Beside such faults, the operator gives any shards to any instance, waits for nothing, and
    /// repeats `devts init`.
    Careless,
}

struct Operator {
    fleet: Arc<Fleet>,
    day: Day,
    rng: Rng,
}

impl Operator {
    async fn work(&mut self) {
        if self.day == Day::Careless {
            return self.shuffle_and_repair().await;
        }
        for _ in 0..2 + self.rng.below(2) {
            self.move_some_shards().await;
            if self.rng.percent(50) {
                self.fleet.remove_old_directories();
            }
        }
    }

    async fn move_some_shards(&mut self) {
        let shard = self.rng.below(self.fleet.count as u64) as usize;
        let [mut givers, mut receivers] = GROUPS;
        if !self.fleet.listed(givers.start).contains(&shard) {
            std::mem::swap(&mut givers, &mut receivers);
        }
        let given = self.fleet.listed(givers.start);
        let (moved, kept): (Numbers, Numbers) =
            given.iter().partition(|of| **of == shard || self.rng.percent(40));
        let received = &self.fleet.listed(receivers.start) | &moved;
        let steps = receivers.map(|host| (host, &received)).chain(givers.map(|host| (host, &kept)));
        for (host, listed) in steps {
            self.fleet.list(host, listed.clone());
            self.endure_faults().await;
            self.fleet.until_healthy().await;
        }
    }

    /// The remedy is to list each shard again wherever it may have a directory.
    async fn shuffle_and_repair(&mut self) {
        for _ in 0..4 + self.rng.below(8) {
            let listed = (0..self.fleet.count).filter(|_| self.rng.percent(50)).collect();
            self.fleet.list(self.rng.below(HOSTS as u64) as usize, listed);
            self.endure_faults().await;
            self.fleet.world.sleep(up_to(4000, &mut self.rng)).await;
            self.repeat_init().await;
        }
        let all = Numbers::from_iter(0..self.fleet.count);
        for host in (0..HOSTS).filter(|host| self.fleet.listed(*host) != all) {
            self.fleet.list(host, all.clone());
        }
        self.fleet.until_healthy().await;
    }

    /// The first group has always had the cluster record, whereas the second may never have met the first.
    async fn repeat_init(&mut self) {
        let Some(instance) = self.fleet.instance(self.rng.below(3) as usize) else { return };
        if let Ok(done) = instance.init(&[]).await {
            assert!(!done.is_new && done.created.is_empty(), "{done:?}");
        }
    }

    /// Returns once up to three faults have come and gone.
    async fn endure_faults(&mut self) {
        let count = if self.day == Day::Calm { 0 } else { self.rng.below(4) };
        join_all((0..count).map(|_| endure_fault(&self.fleet, self.rng.fork()))).await;
        self.fleet.world.apply(&Fault::Heal).unwrap();
    }
}

fn up_to(millis: u64, rng: &mut Rng) -> Duration {
    (1 + rng.below(millis) as u32) * MILLISECOND
}

async fn endure_fault(fleet: &Fleet, mut rng: Rng) {
    let host = rng.below(HOSTS as u64) as usize;
    let time = up_to(6000, &mut rng);
    let apply = |fault| fleet.world.apply(&fault).unwrap();
    fleet.world.sleep(up_to(4000, &mut rng)).await;
    match rng.below(5) {
        0 => fleet.crash(host, Fault::kill, time),
        1 => fleet.crash(host, Fault::power_off, time),
        2 => apply(Fault::pause(MachineId(host), time)),
        3 => apply(Fault::isolate(MachineId(host), HOSTS)),
        _ => apply(Fault::partition([0, 1, 2].map(MachineId), [3, 4, 5].map(MachineId))),
    }
    fleet.world.sleep(time).await;
}

fn run(seed: u64, day: Day) {
    with_world(seed, async |world| {
        let mut rng = Rng::new(seed);
        let fleet = Fleet::create(world, 2 + rng.below(3) as usize).await;
        let clients = Clients::new(&fleet);
        let mut operator = Operator { fleet: fleet.clone(), day, rng: rng.fork() };
        clients.run_beside(rng, operator.work()).await;
        world.sleep(Duration::from_secs(1)).await; // for the last URLs
        clients.check().await;
        assert!(clients.writes.get() > KEYS, "{:#?}", clients.failures.get());
        if day == Day::Calm {
            assert_eq!((clients.failures.get(), fleet.errors.get()), (vec![], vec![]));
        }
    });
}

#[test]
fn shards_move_there_and_back_without_a_failed_call() {
    run(1, Day::Calm);
}

#[test]
#[ignore = "slow"]
fn random_moves_keep_every_key_linearizable() {
    const DAYS: [Day; 5] = [Day::Stormy, Day::Careless, Day::Stormy, Day::Careless, Day::Calm];
    from_seeds("cargo test -p devts-shards random_moves", |seed| run(seed, DAYS[seed as usize % DAYS.len()]));
}
