//! Six simulated hosts, and a supervisor that keeps an instance running on each that has any shards.

use devts::Process;
use devts::rt::Runtime;
use devts::sim::{Fault, Machine, Shared, World};
use devts_fixtures::SECOND;
use devts_fixtures::disks::wipe;
use devts_nodes::__private::creation::{Init, Initialized};
use devts_shards::placement::Placement;
use devts_shards::shards::Shards;
use devts_store::status;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const HOSTS: usize = 6;
pub(crate) const GROUPS: [Range<usize>; 2] = [0..3, 3..6];
/// The node kinds of a cluster with two shards.
pub(crate) const KINDS: [&str; 2] = ["raft-store/redb#0-of-2", "raft-store/redb#1-of-2"];
/// How long the cluster may take to become healthy after the last fault.
const RECOVERY: Duration = Duration::from_secs(90);

pub(crate) type Numbers = BTreeSet<usize>;

struct Host {
    machine: Machine,
    /// `SHARD_COUNT` and `SHARDS` at the next start.
    count: usize,
    listed: Numbers,
    instance: Option<Instance>,
    /// The supervisor starts no instance before this time.
    down_until: Duration,
}

#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) machine: Machine,
    pub(crate) process: Process,
    listed: Numbers,
    /// `None` while it starts.
    pub(crate) shards: Shared<Option<Arc<Shards>>>,
    has_exited: Shared<bool>,
}

pub(crate) struct Fleet {
    pub(crate) world: World,
    pub(crate) count: usize,
    hosts: Shared<Vec<Host>>,
    /// The errors with which instances have exited.
    pub(crate) errors: Shared<Vec<String>>,
}

impl Fleet {
    /// Starts the first group with all shards, and creates them.
    pub(crate) async fn create(world: &World, count: usize) -> Arc<Fleet> {
        let fleet = Fleet::new(world, count);
        GROUPS[0].clone().for_each(|host| fleet.list(host, (0..count).collect()));
        assert_eq!(fleet.init(0, &[]).await.created.len(), count);
        fleet.until_healthy().await;
        fleet
    }

    pub(crate) fn new(world: &World, count: usize) -> Arc<Fleet> {
        let host = |number| {
            let machine = world.machine(&format!("n{number}"));
            Host { machine, count, listed: Numbers::new(), instance: None, down_until: Duration::ZERO }
        };
        let hosts = Shared::new((0..HOSTS).map(host).collect());
        let fleet = Arc::new(Fleet { world: world.clone(), count, hosts, errors: Shared::default() });
        // A task that held the world would keep all its disks in memory after the run.
        let supervised = Arc::downgrade(&fleet);
        world.spawn(async move {
            while let Some(fleet) = supervised.upgrade() {
                (0..HOSTS).for_each(|host| fleet.supervise(host));
                let pause = fleet.world.sleep(SECOND / 10);
                drop(fleet);
                pause.await;
            }
        });
        fleet
    }

    fn supervise(&self, host: usize) {
        match self.instance(host) {
            Some(instance) if instance.has_exited.get() => self.crash(host, Fault::kill, Duration::ZERO),
            Some(_) => {}
            None => self.hosts.with(|hosts| {
                let Host { machine, count, listed, instance, down_until } = &mut hosts[host];
                if !listed.is_empty() && self.world.now() >= *down_until {
                    *machine = machine.start();
                    let placement = Placement { count: *count, local: listed.clone() };
                    *instance = Some(Instance::start(machine, placement, self.errors.clone()));
                }
            }),
        }
    }

    pub(crate) fn instance(&self, host: usize) -> Option<Instance> {
        self.hosts.with(|hosts| hosts[host].instance.clone())
    }

    pub(crate) fn listed(&self, host: usize) -> Numbers {
        self.hosts.with(|hosts| hosts[host].listed.clone())
    }

    /// Sets the shards of a host, and asks its instance to stop.
    pub(crate) fn list(&self, host: usize, listed: Numbers) {
        self.hosts.with(|hosts| hosts[host].listed = listed);
        self.instance(host).iter().for_each(|instance| instance.process.drain());
    }

    pub(crate) fn set_count(&self, host: usize, count: usize) {
        self.hosts.with(|hosts| hosts[host].count = count);
    }

    pub(crate) fn crash(&self, host: usize, fault: fn(devts::sim::MachineId) -> Fault, downtime: Duration) {
        let instance = self.hosts.with(|hosts| {
            hosts[host].down_until = self.world.now() + downtime;
            hosts[host].instance.take()
        });
        instance.iter().for_each(|instance| self.world.apply(&fault(instance.machine.id())).unwrap());
    }

    /// Removes the directories of the shards that their hosts no longer list.
    pub(crate) fn remove_old_directories(&self) {
        self.hosts.with(|hosts| {
            for Host { machine, listed, .. } in hosts {
                *machine = machine.start();
                for number in (0..self.count).filter(|number| !listed.contains(number)) {
                    wipe(machine, &format!("data/{number}-of-{}/raft", self.count));
                    wipe(machine, &format!("data/{number}-of-{}/redb", self.count));
                }
            }
        });
    }

    /// Waits until the instance of a host has joined with the shards that it lists now.
    pub(crate) async fn started(&self, host: usize) -> Arc<Shards> {
        let started = || {
            let instance = self.instance(host).filter(|instance| instance.listed == self.listed(host));
            instance.and_then(|instance| instance.shards.get()).ok_or("it has not started".to_owned())
        };
        self.until(async || started()).await
    }

    /// Waits until all instances have started, and runs `devts init` on one, with `--kind` for each of
    /// `kinds`.
    pub(crate) async fn init(&self, host: usize, kinds: &[&str]) -> Initialized {
        for host in (0..HOSTS).filter(|host| !self.listed(*host).is_empty()) {
            self.started(host).await;
        }
        self.instance(host).unwrap().init(kinds).await.unwrap()
    }

    /// Waits as an operator does: for `/ready` of each instance, `/shards` and `devts store status`.
    pub(crate) async fn until_healthy(&self) {
        self.until(async || self.health().await).await;
    }

    async fn health(&self) -> Result<(), String> {
        let mut asked = None;
        for host in 0..HOSTS {
            match (self.instance(host), self.listed(host)) {
                (None, listed) if listed.is_empty() => {}
                (Some(instance), listed) if instance.listed == listed && instance.shards.get().is_some() => {
                    instance.process.can_serve().map_err(|reason| format!("n{host}: {reason}"))?;
                    asked = instance.shards.get();
                }
                _ => return Err(format!("n{host} is starting or stopping")),
            }
        }
        let shards = asked.ok_or("no instance runs")?;
        if let Some((name, _)) = shards.list().find(|(_, urls)| urls.is_empty()) {
            return Err(format!("{name} is unavailable"));
        }
        for (_, status) in status(shards.node()).await {
            let status = status.map_err(|error| error.to_string())?;
            let problems =
                [status.replica.and_then(|of| of.problem), status.availability.and_then(|of| of.problem)];
            problems.into_iter().flatten().try_for_each(Err)?;
        }
        Ok(())
    }

    async fn until<T>(&self, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
        let deadline = self.world.now() + RECOVERY;
        loop {
            match check().await {
                Ok(value) => return value,
                Err(why) => assert!(self.world.now() < deadline, "{why}. Errors: {:#?}", self.errors.get()),
            }
            self.world.sleep(SECOND / 4).await;
        }
    }
}

impl Instance {
    /// The URL of an instance is the number of its host.
    fn start(machine: &Machine, placement: Placement, errors: Shared<Vec<String>>) -> Instance {
        let variables = [
            ("DEVTS_SEEDS", "n0:4000,n1:4000,n2:4000,n3:4000,n4:4000,n5:4000"),
            ("DEVTS_BIND", "127.0.0.1:4000"),
            ("DEVTS_EXPECT", "3"),
            ("DEVTS_DATA", "data"),
        ];
        let process = Process::from_vars(variables).unwrap();
        let instance = Instance {
            machine: machine.clone(),
            process: process.with_runtime(machine.clone()).with_drain_timeout(2 * SECOND),
            listed: placement.local.clone(),
            shards: Shared::default(),
            has_exited: Shared::default(),
        };
        let running = instance.clone();
        machine.spawn(Box::pin(async move {
            if let Err(error) = running.run(placement).await {
                errors.with(|errors| errors.push(error.to_string()));
            }
            running.has_exited.set(true);
        }));
        instance
    }

    /// Runs `devts init` on this instance, with `--kind` for each of `kinds`.
    pub(crate) async fn init(&self, kinds: &[&str]) -> Result<Initialized, String> {
        let shards = self.shards.get().ok_or("it has not started")?;
        let kinds = kinds.iter().map(|kind| kind.to_string()).collect();
        let init = Init { kinds, import_from: None, timeout: 20 * SECOND };
        self.serve(async move { init.run(shards.node()).await }).await
    }

    async fn run(&self, placement: Placement) -> devts::Result {
        let url = self.machine.id().0.to_string();
        self.shards.set(Some(Arc::new(Shards::start(&self.process, &placement, &url).await?)));
        self.process.run_until(self.process.shutdown_signal()).await
    }
}
