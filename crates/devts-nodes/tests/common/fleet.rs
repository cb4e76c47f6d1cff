//! A simulated platform. Each instance gets a new machine with an empty disk, and one seed name follows all
//! instances with a delay.

use devts::rt::{BoxFuture, Runtime};
use devts::sim::{Fault, Machine, Shared, World};
use devts::{Process, Result};
use devts_fixtures::{HOUR, SECOND, finish_within, logs, try_with_world, wait_while};
use devts_nodes::Services;
use devts_nodes::store::status;
use futures_util::future::join_all;
use std::net::IpAddr;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(20);
pub(crate) const NAME: &str = "shop.internal";
const DNS_DELAY: Duration = Duration::from_millis(300);

/// Runs a test in virtual time, on a platform without instances.
pub(crate) fn with_fleet(seed: u64, test: impl AsyncFnOnce(&Fleet) -> Result) {
    logs::capture();
    try_with_world(seed, async |world| {
        let fleet = Fleet { world: world.clone(), machines: Shared::default(), listed: Shared::default() };
        finish_within(world, HOUR, test(&fleet)).await
    });
}

/// The variables of an instance.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) expect: usize,
    pub(crate) may_bootstrap: bool,
}

impl Settings {
    pub(crate) const THREE: Settings = Settings { expect: 3, may_bootstrap: true };
}

#[derive(Clone)]
pub(crate) struct Fleet {
    pub(crate) world: World,
    machines: Shared<usize>,
    /// The addresses of the running instances, which the seed name is about to list.
    listed: Shared<Vec<IpAddr>>,
}

impl Fleet {
    /// Starts instances together, and waits until they are ready.
    pub(crate) async fn deploy(&self, count: usize, settings: Settings) -> Vec<Instance> {
        let instances = join_all((0..count).map(|_| self.start(settings))).await;
        let are_ready = || instances.iter().all(|instance| instance.process.ready().is_ok());
        assert!(self.within(20 * SECOND, are_ready).await, "{:?}", instances[0].process.ready());
        instances
    }

    /// Starts an instance on a new machine, and waits until its nodes have joined.
    pub(crate) async fn start(&self, settings: Settings) -> Instance {
        self.start_on(self.new_machine(), settings).await
    }

    pub(crate) fn new_machine(&self) -> Machine {
        let number = self.machines.with(|machines| std::mem::replace(machines, *machines + 1));
        self.world.machine(&format!("n{}", number + 1))
    }

    /// Starts an instance on a machine whose previous instance, if any, has exited.
    pub(crate) fn start_on(&self, machine: Machine, settings: Settings) -> BoxFuture<Instance> {
        let fleet = self.clone();
        Box::pin(async move {
            let machine = machine.start();
            fleet.set_listed(machine.ip(), true);
            let process =
                Process::new(format!("{NAME}:4000").as_str()).with_data("data").with_runtime(machine.clone());
            let services =
                Services::builder().bind(4000).expect(settings.expect).bootstrap(settings.may_bootstrap);
            let services = services.start(&process).await.unwrap();
            let instance = Instance {
                machine,
                process,
                services,
                has_open_request: Shared::default(),
                exited_at: Shared::default(),
                is_terminated: Shared::default(),
                error: Shared::default(),
            };
            instance.machine.spawn(Box::pin(instance.clone().serve(fleet.world.clone())));
            instance
        })
    }

    fn set_listed(&self, address: IpAddr, is_listed: bool) {
        self.listed.with(|listed| {
            listed.retain(|other| *other != address);
            listed.extend(is_listed.then_some(address));
        });
        let fleet = self.clone();
        self.world.spawn(async move {
            fleet.world.sleep(DNS_DELAY).await;
            fleet.world.set_name(NAME, fleet.listed.get());
        });
    }

    /// Sends `SIGTERM`, and `SIGKILL` after `timeout`. Returns how long the instance took to exit by itself.
    pub(crate) async fn terminate(&self, instance: &Instance, timeout: Duration) -> Option<Duration> {
        let (took, error) = self.try_terminate(instance, timeout).await;
        assert_eq!(error, None);
        took
    }

    /// Like [`Fleet::terminate`], but also returns the error with which the instance has exited.
    pub(crate) async fn try_terminate(
        &self,
        instance: &Instance,
        timeout: Duration,
    ) -> (Option<Duration>, Option<String>) {
        instance.is_terminated.set(true);
        let signalled_at = self.world.now();
        instance.process.drain();
        self.within(timeout, || instance.exited_at.get().is_some()).await;
        self.kill(instance);
        (instance.exited_at.get().map(|exited_at| exited_at - signalled_at), instance.error.get())
    }

    /// Terminates the instances together.
    pub(crate) async fn terminate_all(
        &self,
        instances: &[Instance],
        timeout: Duration,
    ) -> Vec<Option<Duration>> {
        join_all(instances.iter().map(|instance| self.terminate(instance, timeout))).await
    }

    pub(crate) fn kill(&self, instance: &Instance) {
        self.world.apply(&Fault::kill(instance.machine.id())).unwrap();
        self.set_listed(instance.machine.ip(), false);
    }

    /// Returns whether the condition becomes true within `limit`.
    pub(crate) async fn within(&self, limit: Duration, holds: impl Fn() -> bool) -> bool {
        let deadline = self.world.now() + limit;
        wait_while(&self.world, POLL, || !holds() && self.world.now() < deadline).await;
        holds()
    }

    /// Returns whether the condition stays true for `duration`.
    pub(crate) async fn throughout(&self, duration: Duration, holds: impl Fn() -> bool) -> bool {
        !self.within(duration, || !holds()).await
    }
}

#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) machine: Machine,
    pub(crate) process: Process,
    pub(crate) services: Services,
    /// Keeps the server running after its shutdown signal, as a page with server-sent events does.
    pub(crate) has_open_request: Shared<bool>,
    exited_at: Shared<Option<Duration>>,
    is_terminated: Shared<bool>,
    error: Shared<Option<String>>,
}

impl Instance {
    async fn serve(self, world: World) {
        let server = async {
            self.process.shutdown_signal().await;
            if self.has_open_request.get() {
                std::future::pending::<()>().await;
            }
        };
        self.error.set(self.process.run_until(server).await.err().map(|error| error.to_string()));
        assert!(self.is_terminated.get() || self.error.get().is_none(), "{:?}", self.error.get());
        self.exited_at.set(Some(world.now()));
    }

    pub(crate) async fn votes(&self) -> bool {
        let node = self.services.store().node();
        let statuses = status(node).await;
        statuses.into_iter().any(|(id, status)| id == node.id() && status.unwrap().votes)
    }
}

/// Returns the number of voters among the instances.
pub(crate) async fn voters(instances: &[Instance]) -> usize {
    join_all(instances.iter().map(Instance::votes)).await.into_iter().filter(|votes| *votes).count()
}
