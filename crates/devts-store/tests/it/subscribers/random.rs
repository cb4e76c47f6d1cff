//! Subscribers on every node, while random seeds draw crashes, disk errors, lost disks, snapshots and
//! restores.
//!
//! The property: each event continues the chain of its subscriber, unless `Lagged` has come before it. No
//! index repeats, except at a `Lagged` after a lost disk. Every subscriber finally gets the last command. No
//! local read or observer of a `Machine` sees a command before its event is queued.

use super::chain::{Append, Chain, Files, Instance, Kind, Links};
use super::{queued, swap_disk};
use devts::sim::host::Rng;
use devts::sim::{self, Fault, Shared, World};
use devts::{FeedItem, Result};
use devts_fixtures::disks::Image;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{SECOND, from_seeds, wait_while};
use devts_nodes::backup::{Backup, Backups};
use devts_store::{OnDisk, StoreHandle};
use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use std::any::Any;
use std::time::Duration;

const STEPS: usize = 6;

/// What the subscribers of a run have seen.
#[derive(Clone, Debug, Default)]
struct Tally {
    events: u64,
    lags: u64,
    /// Whether a node has lost its disk with the current random seed.
    has_lost_disk: bool,
    violations: Vec<String>,
}

/// Checks up to `count` items of a feed that follows the command `last`, and keeps `last` up to date.
async fn check_feed(mut feed: Links, last: &Shared<u64>, count: u64, tally: &Shared<Tally>) {
    let mut has_lagged = false;
    for _ in 0..count {
        match feed.next().await {
            None => return,
            Some(FeedItem::Lagged(_)) => {
                tally.with(|tally| tally.lags += 1);
                has_lagged = true;
            }
            Some(FeedItem::Item(announced)) => {
                let seen = last.with(|last| std::mem::replace(last, announced.index));
                let is_linked = announced.events[0].previous == seen || has_lagged;
                tally.with(|tally| {
                    tally.events += 1;
                    let is_ordered = announced.index > seen || (has_lagged && tally.has_lost_disk);
                    if !is_linked || !is_ordered || announced.events.len() != 1 {
                        tally.violations.push(format!("{announced:?} follows {seen}"));
                    }
                });
                has_lagged = false;
            }
        }
    }
}

/// An instance with a writer and two subscribers, of which one stays for as long as the process.
struct Busy<K: Kind> {
    instance: Instance<K>,
    /// The last command that the lasting subscriber knows.
    last: Shared<u64>,
}

impl<K: Kind> Busy<K> {
    fn new(instance: Instance<K>, rng: &mut Rng, tally: &Shared<Tally>) -> Busy<K> {
        let node = instance.store.node();
        let last = Shared::default();
        node.spawn(write(instance.clone(), rng.fork()));
        node.spawn(subscribe(instance.clone(), last.clone(), u64::MAX, tally.clone()));
        node.spawn(subscribe(instance.clone(), Shared::default(), 1 + rng.below(5), tally.clone()));
        if let Some(store) = (&instance.store as &dyn Any).downcast_ref::<StoreHandle<Chain>>() {
            node.spawn(read_locally(store.clone(), rng.fork(), tally.clone()));
            node.spawn(observe(store.clone(), tally.clone()));
        }
        Busy { instance, last }
    }
}

async fn write<K: Kind>(instance: Instance<K>, mut rng: Rng) {
    loop {
        _ = instance.store.apply(Append::to(&[""])).await;
        let pause = if rng.percent(50) { 1 } else { rng.below(2000) };
        instance.store.node().sleep(Duration::from_millis(pause)).await;
    }
}

/// Subscribes again after each `count` items.
async fn subscribe<K: Kind>(instance: Instance<K>, last: Shared<u64>, count: u64, tally: Shared<Tally>) {
    loop {
        if let Ok((index, feed)) = instance.subscribe("").await {
            last.set(index);
            check_feed(feed, &last, count, &tally).await;
        }
        instance.store.node().sleep(SECOND / 100).await;
    }
}

/// A subscriber that takes its items only when it is shown a state.
#[derive(Clone)]
struct Witness {
    /// The last command that the feed has covered, and the feed.
    subscription: Shared<(u64, Links)>,
    tally: Shared<Tally>,
}

impl Witness {
    async fn subscribe(store: &StoreHandle<Chain>, tally: Shared<Tally>) -> Witness {
        loop {
            match store.subscribe("", Chain::last_command).await {
                Ok(subscribed) => return Witness { subscription: Shared::new(subscribed), tally },
                Err(_) => store.node().sleep(SECOND).await,
            }
        }
    }

    /// Checks that the event of the state's last command, or `Lagged` in its place, has been queued.
    fn check(&self, last_command: u64, reader: &str) {
        let received = self.subscription.with(|(received, feed)| {
            if let Some(last) = queued(feed).pop() {
                *received = last.unwrap_or(last_command);
            }
            *received
        });
        if received < last_command {
            let text = format!("{reader} has seen command {last_command}, and the feed only {received}");
            self.tally.with(|tally| tally.violations.push(text));
        }
    }
}

async fn read_locally(store: StoreHandle<Chain>, mut rng: Rng, tally: Shared<Tally>) {
    let witness = Witness::subscribe(&store, tally).await;
    loop {
        // All but the first read of a burst run in this task.
        for _ in 0..3 {
            let witness = witness.clone();
            _ = store.read_local(move |chain| witness.check(chain.last_command(), "a local read")).await;
        }
        store.node().sleep(Duration::from_millis(1 + rng.below(50))).await;
    }
}

async fn observe(store: StoreHandle<Chain>, tally: Shared<Tally>) {
    let witness = Witness::subscribe(&store, tally).await;
    let check = move |chain: &Chain| witness.check(chain.last_command(), "an observer");
    let Ok(mut values) = store.observe(check).await else { return };
    while values.next().await.is_some() {}
}

struct Run<'a, K: Kind> {
    world: &'a World,
    hosts: Vec<sim::Machine>,
    nodes: Vec<Busy<K>>,
    backup: Backup,
    rng: Rng,
    tally: Shared<Tally>,
}

impl<K: Kind> Run<'_, K> {
    async fn pause(&mut self, max_seconds: u64) {
        self.world.sleep(Duration::from_millis(self.rng.below(1000 * max_seconds))).await;
    }

    async fn inject_fault(&mut self) -> Result {
        let node = self.rng.below(3) as usize;
        match self.rng.below(8) {
            0 => self.cut_power(&[node]).await?,
            1 => self.cut_power(&[0, 1, 2]).await?,
            2 => self.hosts[node].disk().fail_next_sync(),
            3 => {
                self.nodes[node].instance.files.is_full.set(true);
                self.world.apply(&Fault::pause(self.hosts[(node + 1) % 3].id(), 2 * SECOND))?;
                self.pause(5).await;
                self.nodes[node].instance.files.is_full.set(false);
            }
            4 | 5 => self.leave_behind(node).await?,
            6 => self.lose_disk(node).await?,
            _ => {
                self.settle().await?;
                let backups = Backups::new(self.nodes[node].instance.store.node());
                let newer = backups.take().await?;
                backups.replace(&std::mem::replace(&mut self.backup, newer)).await?;
            }
        }
        Ok(())
    }

    async fn cut_power(&mut self, nodes: &[usize]) -> Result {
        for node in nodes {
            self.world.apply(&Fault::power_off(self.hosts[*node].id()))?;
            self.hosts[*node] = self.hosts[*node].start();
        }
        self.pause(3).await;
        let start = async |node: &usize| {
            let attempt =
                || Instance::start(&self.hosts[*node], self.nodes[*node].instance.files.after_power_loss());
            attempt().or_else(|_| attempt()).await // the first one can meet an fsync that was set to fail
        };
        let instances = try_join_all(nodes.iter().map(start)).await?;
        for (node, instance) in nodes.iter().zip(instances) {
            self.nodes[*node] = Busy::new(instance, &mut self.rng, &self.tally);
        }
        Ok(())
    }

    /// Empties the disk of a running node, and gives the store the time to replace that voter.
    async fn lose_disk(&self, node: usize) -> Result {
        self.settle().await?;
        self.tally.with(|tally| tally.has_lost_disk = true);
        let store = &self.nodes[node].instance.store;
        let old_id = store.disk_id().await?;
        // The error can hit another file than the journal, and the node then continues on deleted files.
        while !store.disk_id().await.is_ok_and(|id| id != old_id) {
            swap_disk(&self.hosts[node], &Image::new())?;
            self.world.sleep(10 * SECOND).await;
        }
        self.settle().await
    }

    /// Cuts off a node until it probably needs a snapshot. Its disk may fail while it catches up.
    async fn leave_behind(&mut self, node: usize) -> Result {
        self.world.apply(&Fault::isolate(self.hosts[node].id(), self.hosts.len()))?;
        self.pause(10).await;
        for _ in 0..6 {
            _ = self.nodes[(node + 1) % 3].instance.store.apply(Append::to(&[""]).padded(K::PADDING)).await;
        }
        self.pause(10).await;
        self.world.apply(&Fault::Heal)?;
        if self.rng.percent(30) {
            self.pause(2).await;
            self.hosts[node].disk().fail_next_sync();
        }
        Ok(())
    }

    /// Waits until each lasting subscriber has got a command from after this call.
    async fn settle(&self) -> Result {
        self.world.sleep(5 * SECOND).await;
        let (index, _) = self.nodes[0].instance.subscribe("").await?;
        wait_while(self.world, SECOND, || self.nodes.iter().any(|node| node.last.get() <= index)).await;
        Ok(())
    }
}

fn search<K: Kind>(command: &str) {
    let tally = Shared::<Tally>::default();
    let seeds = from_seeds(command, |seed| {
        with_hosts(seed, async |world, hosts| {
            let mut rng = Rng::new(seed);
            tally.with(|tally| tally.has_lost_disk = false);
            let instances = Instance::<K>::start_three(hosts).await?;
            instances[0].store.apply(Append::to(&[""])).await?;
            let backup = Backups::new(instances[0].store.node()).take().await?;
            let nodes = instances.into_iter().map(|node| Busy::new(node, &mut rng, &tally)).collect();
            let mut run = Run { world, hosts: hosts.to_vec(), nodes, backup, rng, tally: tally.clone() };
            for _ in 0..STEPS {
                run.pause(5).await;
                run.inject_fault().await?;
            }
            run.settle().await
        });
        assert_eq!(tally.get().violations, [""; 0]);
    });
    let Tally { events, lags, .. } = tally.get();
    eprintln!("{seeds} random seeds: subscribers got {events} events, and `Lagged` {lags} times");
}

#[test]
#[ignore = "slow"]
fn subscribers_of_a_machine_in_memory_see_no_repeat_and_no_silent_gap() {
    search::<Chain>("cargo test -p devts-store --test it subscribers_of_a_machine_in_memory");
}

#[test]
#[ignore = "slow"]
fn subscribers_of_a_disk_machine_see_no_repeat_and_no_silent_gap() {
    search::<OnDisk<Files>>("cargo test -p devts-store --test it subscribers_of_a_disk_machine");
}
