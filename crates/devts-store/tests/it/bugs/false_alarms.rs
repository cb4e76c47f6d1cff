//! A correct program is never taken for one whose replicas differ, or whose replay gives another state.
//!
//! Its state has everything whose encoding or contents can differ between healthy replicas. Seeds choose the
//! commands, the crashes, and when each instance gets the release that adds a field.

#![expect(clippy::disallowed_types, reason = "users put these collections into their states")]

use devts::Result;
use devts::sim::host::Rng;
use devts::sim::{self, Fault, World};
use devts_fixtures::disks::wipe;
use devts_fixtures::store::hosts::{start, with_hosts};
use devts_fixtures::{SECOND, from_seeds, gauge, logs};
use devts_store::{At, Machine, StoreError, StoreHandle};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Parts of the log lines and errors that would accuse the program.
const ALARMS: [&str; 5] =
    ["different states", "no majority", "does not reproduce", "gives another state", "order of a map"];

#[derive(Default, Serialize, Deserialize)]
struct Shelves {
    prices: HashMap<u64, f64>,
    tags: HashMap<String, HashSet<u64>>,
    by_shelf: BTreeMap<u64, HashMap<u64, String>>,
    /// A cache that commands clear and reads fill.
    #[serde(skip)]
    total: OnceCell<usize>,
    #[serde(skip)]
    reads: Cell<u64>,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Add(u64),
    Remove(u64),
    Import(HashSet<u64>),
}

impl Shelves {
    fn change(&mut self, change: Change) {
        self.total.take();
        match change {
            Change::Add(item) => self.add(item),
            Change::Import(items) => items.into_iter().for_each(|item| self.add(item)),
            Change::Remove(item) => {
                self.prices.remove(&item);
                self.tags.values_mut().for_each(|items| _ = items.remove(&item));
            }
        }
    }

    fn add(&mut self, item: u64) {
        self.prices.insert(item, item as f64 / 3.0);
        self.tags.entry(format!("tag {}", item % 20)).or_default().insert(item);
        self.by_shelf.entry(item % 2).or_default().insert(item, format!("item {item}"));
    }

    fn total(&self) -> usize {
        self.reads.set(self.reads.get() + 1);
        *self.total.get_or_init(|| self.prices.len())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct First {
    shelves: Shelves,
}

#[derive(Default, Serialize, Deserialize)]
struct Second {
    shelves: Shelves,
    #[serde(default)]
    reserved: HashSet<u64>,
}

macro_rules! impl_machine {
    ($release:ident) => {
        impl Machine for $release {
            const NAME: &'static str = "shop";
            type Command = Change;
            type Reply = ();

            fn apply(&mut self, change: Change, _: &mut At) {
                self.shelves.change(change);
            }
        }
    };
}

impl_machine!(First);
impl_machine!(Second);

enum Instance {
    First(StoreHandle<First>),
    Second(StoreHandle<Second>),
}

impl Instance {
    async fn start(host: &sim::Machine, is_upgraded: bool) -> Result<Instance> {
        Ok(if is_upgraded {
            Instance::Second(start(host).await?)
        } else {
            Instance::First(start(host).await?)
        })
    }

    fn node(&self) -> &devts::Cluster {
        match self {
            Instance::First(store) => store.node(),
            Instance::Second(store) => store.node(),
        }
    }

    async fn change_and_read(&self, change: Change) -> std::result::Result<usize, StoreError> {
        match self {
            Instance::First(store) => {
                store.apply(change).await?;
                store.read(|shop| shop.shelves.total()).await
            }
            Instance::Second(store) => {
                store.apply(change).await?;
                store.read(|shop| shop.shelves.total()).await
            }
        }
    }

    async fn stop(&self) {
        _ = match self {
            Instance::First(store) => store.node().stop().await.map(drop),
            Instance::Second(store) => store.node().stop().await.map(drop),
        };
    }
}

fn random_change(rng: &mut Rng) -> Change {
    match rng.below(4) {
        0 => Change::Remove(rng.below(200)),
        1 => Change::Import((0..rng.below(40)).map(|_| rng.below(200)).collect()),
        _ => Change::Add(rng.below(200)),
    }
}

/// Writes for a while, and sometimes stays idle for long enough to be compared without a command.
async fn work(world: &World, instances: &[Instance], rng: &mut Rng) {
    for _ in 0..rng.below(8) {
        let result = instances[rng.below(3) as usize].change_and_read(random_change(rng)).await;
        assert!(!matches!(result, Err(StoreError::Invalid { .. } | StoreError::Stopped)), "{result:?}");
        world.sleep(SECOND / 10 * rng.below(40) as u32).await;
    }
    if rng.below(3) == 0 {
        world.sleep(65 * SECOND).await;
    }
}

/// Ends an instance in one of the ways that instances end, and starts either release in its place.
async fn restart(world: &World, host: &mut sim::Machine, old: &Instance, rng: &mut Rng) -> Result<Instance> {
    let way = rng.below(4);
    if way < 2 {
        old.stop().await;
    }
    world.apply(&if way == 2 { Fault::kill(host.id()) } else { Fault::power_off(host.id()) })?;
    world.sleep(SECOND * rng.below(5) as u32).await;
    *host = host.start();
    if way == 0 {
        wipe(host, "store");
    }
    let instance = Instance::start(host, rng.below(3) > 0).await?;
    while instance.change_and_read(random_change(rng)).await.is_err() {
        world.sleep(SECOND).await;
    }
    world.sleep(3 * SECOND).await; // an empty replica has to get its vote before the next one fails
    Ok(instance)
}

#[test]
fn correct_program_raises_no_alarm_in_any_mix_of_releases_and_restarts() {
    from_seeds("cargo test -p devts-store --test it bugs::false_alarms::", |seed| {
        with_hosts(seed, async |world, hosts| {
            let mut rng = Rng::new(seed);
            let mut hosts = hosts[..3].to_vec();
            let mut instances = try_join_all(hosts.iter().map(|host| Instance::start(host, false))).await?;
            instances[0].change_and_read(Change::Import((0..100).collect())).await?;
            for _ in 0..6 {
                work(world, &instances, &mut rng).await;
                let index = rng.below(3) as usize;
                instances[index] = restart(world, &mut hosts[index], &instances[index], &mut rng).await?;
            }
            world.sleep(135 * SECOND).await;
            let mut compared = 0;
            for instance in &instances {
                instance.change_and_read(Change::Add(0)).await?;
                assert_eq!(gauge(instance.node(), "devts_store_states_differ").await, Some(0));
                compared += u32::from(gauge(instance.node(), "devts_store_compared_index").await > Some(0));
            }
            assert!(compared >= 2, "two instances have the same release, and must have been compared");
            assert_eq!(ALARMS.map(logs::lines).concat(), [""; 0]);
            Ok(())
        });
    });
}
