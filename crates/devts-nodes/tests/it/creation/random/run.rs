//! The state of one random run, and the check that a site serves again.

use super::customers;
use super::oracle::{Expected, Observation, Oracle};
use crate::creation::guest::Guest;
use crate::creation::instance::Instance;
use crate::creation::replica::{Keys, Replica};
use crate::creation::site::Site;
use devts::security::Keyring;
use devts::sim::{Fault, Shared, World};
use devts_fixtures::{MILLISECOND, SECOND, error_chain};
use devts_nodes::backup::Backup;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a site may take to serve again, once its faults are healed.
const RECOVERY_TIME: Duration = Duration::from_secs(90);

/// A protection that the test itself removes, to show that the search notices.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Sabotage {
    /// All restarts have `bootstrap(true)`.
    AlwaysBootstrap,
    /// An instance with wrong seed addresses permits any cluster to take its data over.
    TakeOver,
    /// A kind is retired without the oracle's knowledge.
    SecretRetirement,
}

/// A volume that a host has had.
pub(super) struct OldDisk {
    pub(super) instance: usize,
    pub(super) volume: String,
    /// The value of `Run::store_epochs` when the volume was last used.
    pub(super) store_epoch: u32,
}

pub(super) struct Run {
    pub(super) world: World,
    pub(super) sites: [Site; 2],
    pub(super) oracle: Shared<Oracle>,
    pub(super) sabotage: Option<Sabotage>,
    pub(super) old_disks: [RefCell<Vec<OldDisk>>; 2],
    /// How often an operator has replaced a store of each site by another one.
    pub(super) store_epochs: [Cell<u32>; 2],
    pub(super) history: RefCell<Vec<String>>,
    names: Cell<u32>,
}

impl Run {
    pub(super) fn new(world: &World, sabotage: Option<Sabotage>) -> Run {
        let oracle = Shared::new(Oracle::default());
        let key = world
            .random()
            .is_multiple_of(8)
            .then(|| Keyring::encode_key(std::array::from_fn(|index| index as u8)).unwrap());
        let mut sites = ["a", "b"].map(|prefix| Site::new(world, prefix, 3));
        for (index, site) in sites.iter_mut().enumerate() {
            let first = (world.random() % 3) as usize;
            site.configure(|settings| {
                settings.key = key.clone();
                settings.kinds.swap(0, first);
            });
            for instance in &mut site.instances {
                instance.on_start = customers::on_start(oracle.clone(), index);
            }
        }
        Run {
            world: world.clone(),
            sites,
            oracle,
            sabotage,
            old_disks: Default::default(),
            store_epochs: Default::default(),
            history: RefCell::default(),
            names: Cell::new(0),
        }
    }

    pub(super) fn below(&self, bound: usize) -> usize {
        (self.world.random() % bound as u64) as usize
    }

    pub(super) fn one_in(&self, bound: usize) -> bool {
        self.below(bound) == 0
    }

    /// Sleeps for 1 ms to 8 s. Each order of magnitude is equally likely, because the steps of an operation
    /// are milliseconds apart, and failures are detected after seconds.
    pub(super) async fn pause(&self) {
        let least = 1000 << self.below(13);
        self.world.sleep(Duration::from_micros((least + self.below(least)) as u64)).await;
    }

    /// Returns a name that no volume and no kind has had.
    pub(super) fn new_name(&self) -> String {
        self.names.update(|count| count + 1);
        format!("x{}", self.names.get())
    }

    pub(super) fn note(&self, what: impl AsRef<str>) {
        self.history.borrow_mut().push(format!("{:9.3} {}", self.world.now().as_secs_f64(), what.as_ref()));
    }

    pub(super) fn expected<T>(&self, site: usize, access: impl FnOnce(&mut Expected) -> T) -> T {
        self.oracle.with(|oracle| access(&mut oracle.sites[site]))
    }

    /// Restarts the processes that have exited, as a supervisor does. Returns the first violation.
    pub(super) async fn supervise(&self) -> String {
        loop {
            self.world.sleep(500 * MILLISECOND).await;
            if let Some(violation) = self.oracle.with(|oracle| oracle.violation.take()) {
                return violation;
            }
            if let Some(panic) = self.world.take_panics().pop() {
                return format!("a task has panicked: {panic:?}");
            }
            for instance in self.sites.iter().flat_map(|site| &site.instances) {
                if let Some(failure) = instance.failure() {
                    self.note(format!("{} exits: {}", instance.name(), failure.replace('\n', " ")));
                    instance.restart();
                }
            }
        }
    }

    /// Repeats `attempt` until it succeeds. Fails with its last error after the recovery time.
    pub(super) async fn eventually<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = self.world.now() + RECOVERY_TIME;
        let mut backoff = 100 * MILLISECOND;
        loop {
            match attempt().await {
                Err(_) if self.world.now() < deadline => self.world.sleep(backoff).await,
                outcome => return outcome,
            }
            backoff = backoff * 3 / 2;
        }
    }

    /// Requires that these instances serve and accept writes again, without an operator.
    pub(super) async fn require_service(&self, site: usize, instances: &[&Instance]) -> Result<(), String> {
        self.note("heal");
        self.world.apply(&Fault::Heal).unwrap();
        instances.iter().for_each(|instance| instance.start());
        let serving = self.eventually(async || {
            for instance in instances {
                self.try_all_kinds(site, instance)
                    .await
                    .map_err(|why| format!("{}: {why}", instance.name()))?;
            }
            Ok(())
        });
        serving.await.map_err(|why| format!("the cluster does not serve again: {why}"))
    }

    async fn try_all_kinds(&self, site: usize, instance: &Instance) -> Result<(), String> {
        instance.probe()?;
        for replica in instance.running().unwrap().replicas {
            instance.probe()?;
            let kind = replica.node().kind();
            let keys = &replica.read().await.map_err(|error| format!("`{kind}`: {error}"))?;
            let record = &replica.record();
            let seen = Observation { site, host: &instance.name(), kind, record, keys, was_serving: true };
            let key = self.oracle.with(|oracle| {
                oracle.observe(&seen);
                oracle.new_key(record.id.number)
            });
            replica.write(key).await.map_err(|error| format!("`{kind}`: {error}"))?;
            self.oracle.with(|oracle| oracle.acknowledge(key, kind));
        }
        Ok(())
    }

    /// Brings a site to rest: all instances serve, a backup succeeds, and each store can lose a disk again.
    pub(super) async fn settle(&self, site: usize) -> Result<(), String> {
        let instances = Vec::from_iter(&self.sites[site].instances);
        self.require_service(site, &instances).await?;
        // A replica with an old disk serves before it has merged the states of its peers.
        let earlier = self.expected(site, |expected| expected.settled.clone());
        let complete_keys = async || {
            let settled = self.common_keys(site).await?;
            match earlier.iter().find(|(kind, keys)| !keys.is_subset(&settled[*kind])) {
                Some((kind, keys)) => Err(format!("`{kind}` has lost keys: {:?}", keys - &settled[kind])),
                None => Ok(settled),
            }
        };
        let settled = self.eventually(complete_keys).await;
        let settled = settled.map_err(|why| format!("the cluster does not become healthy: {why}"))?;
        self.world.sleep(2 * SECOND).await; // the replicas fsync what they have received
        let record = instances[0].running().ok_or("a healthy instance has exited")?.replicas[0].record();
        self.expected(site, |expected| {
            let entries = record.entries().into_iter().filter(|(kind, _)| settled.contains_key(kind));
            expected.generations = entries.map(|(kind, entry)| (kind, entry.generation)).collect();
            expected.settled = settled;
            expected.stale_below = None;
        });
        self.require_backup(site).await.map(drop)
    }

    /// Returns the keys that all instances have. Fails unless each kind has some, and the site is healthy.
    async fn common_keys(&self, site: usize) -> Result<BTreeMap<String, Keys>, String> {
        let mut common = BTreeMap::<String, Keys>::new();
        for instance in &self.sites[site].instances {
            instance.probe()?;
            let running = instance.running().unwrap();
            running.process.ready().map_err(error_chain)?;
            for replica in &running.replicas {
                let kind = replica.node().kind();
                if let Replica::Store(store) = replica {
                    let status = store.local_status().await.map_err(error_chain)?;
                    let is_fragile = |it: &devts_store::Availability| it.failures_tolerated == 0;
                    if !status.votes
                        || status.voters != 3
                        || status.availability.as_ref().is_some_and(is_fragile)
                    {
                        return Err(format!("`{kind}` on {}: {status:?}", instance.name()));
                    }
                }
                let keys = replica.read().await.map_err(|error| error.to_string())?;
                let shared = common.entry(kind.into()).or_insert_with(|| keys.clone());
                shared.retain(|key| keys.contains(key));
                if shared.is_empty() {
                    return Err(format!("the replicas of `{kind}` have no key in common"));
                }
            }
        }
        Ok(common)
    }

    /// Joins a guest through a random instance.
    pub(super) async fn guest(&self, site: usize) -> Result<Guest, String> {
        let instance = &self.sites[site].instances[self.below(3)];
        self.note(format!("a guest joins through {}", instance.name()));
        Guest::join(&self.world, instance).await.map_err(|error| error.to_string())
    }

    pub(super) async fn back_up(&self, site: usize) -> Result<Backup, String> {
        let needed = self.expected(site, |expected| expected.acknowledged.clone());
        let guest = self.guest(site).await?;
        let backup = guest.backups().take().await.map_err(error_chain);
        let id = devts::__private::founding::record(&guest.node).id.number;
        // An instance with wrong seed addresses or an old id leads to no cluster, but a stray one leads to
        // the other cluster.
        let is_other_cluster = self.expected(1 - site, |other| other.id == Some(id));
        if let (Ok(backup), false) = (&backup, is_other_cluster) {
            self.oracle.with(|oracle| oracle.check_backup(site, &needed, backup));
        }
        guest.exit().await;
        backup
    }

    pub(super) async fn require_backup(&self, site: usize) -> Result<Backup, String> {
        let backup = self.eventually(async || self.back_up(site).await).await;
        backup.map_err(|why| format!("a healthy cluster cannot be backed up: {why}"))
    }
}
