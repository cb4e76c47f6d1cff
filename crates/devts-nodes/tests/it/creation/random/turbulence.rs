//! The faults and harmless commands that accompany each episode.

use super::run::Run;
use crate::creation::guest::Guest;
use crate::creation::instance::Instance;
use devts::__private::founding;
use devts::sim::Fault;
use futures_util::future::{Either, join, select};
use std::pin::pin;

impl Run {
    /// Returns a random subset of the instances of a site that is not empty, in random order.
    pub(super) fn some_instances(&self, site: usize) -> Vec<&Instance> {
        let mut instances = Vec::from_iter(&self.sites[site].instances);
        instances.rotate_left(self.below(3));
        instances.truncate(1 + self.below(3));
        instances
    }

    /// Starts the instances of a site, at once or one after the other.
    pub(super) async fn start_all(&self, site: usize) {
        let is_staggered = self.one_in(2);
        let first = self.below(3);
        for offset in 0..3 {
            let instance = &self.sites[site].instances[(first + offset) % 3];
            self.note(format!("start {}", instance.name()));
            instance.start();
            if is_staggered {
                self.pause().await;
            }
        }
    }

    /// Injects up to four crashes, partitions and repairs. The instances may be left down or cut off.
    pub(super) async fn inject_faults(&self, site: usize) {
        for _ in 0..self.below(5) {
            self.pause().await;
            match self.below(5) {
                0 | 1 => self.crash_some(site).await,
                2 | 3 => self.partition(site),
                _ => {
                    self.note("heal");
                    self.world.apply(&Fault::Heal).unwrap();
                }
            }
        }
        self.pause().await;
    }

    async fn crash_some(&self, site: usize) {
        let victims = self.some_instances(site);
        let loses_power = !self.one_in(3);
        for victim in &victims {
            self.note(format!("{} {}", if loses_power { "power off" } else { "kill" }, victim.name()));
            if loses_power { victim.power_off() } else { victim.kill() }
        }
        self.pause().await;
        for victim in victims.iter().filter(|_| !self.one_in(5)) {
            self.note(format!("start {}", victim.name()));
            victim.start();
        }
    }

    /// Cuts an instance off from one or both of its peers.
    fn partition(&self, site: usize) {
        let mut instances = Vec::from_iter(&self.sites[site].instances);
        instances.rotate_left(self.below(3));
        for peer in &instances[1..if self.one_in(3) { 2 } else { 3 }] {
            self.note(format!("cut {} from {}", instances[0].name(), peer.name()));
            self.world.apply(&Fault::partition(instances[0].machine.id(), peer.machine.id())).unwrap();
        }
    }

    /// Injects faults, while an operator tries a backup or repeats `devts init`. Neither may do any harm.
    pub(super) async fn turbulence(&self, site: usize) {
        let operator = async {
            self.pause().await;
            match self.below(3) {
                0 => {
                    let outcome = self.back_up(site).await;
                    self.note(format!("backup: {:?}", outcome.map(|backup| backup.parts().len())));
                }
                1 => self.repeat_init(site).await,
                _ => {}
            }
        };
        join(self.inject_faults(site), operator).await;
    }

    async fn repeat_init(&self, site: usize) {
        let command = async |guest: &Guest| {
            // To instances that have no copy of the record, `init` is the request to create a cluster.
            if !founding::record(&guest.node).exists() {
                return Err("not run".into());
            }
            guest.init(&[]).await.map_err(|error| error.to_string())
        };
        if self.interruptible(site, "init", command).await.is_some_and(|initialized| initialized.is_new) {
            self.oracle.with(|oracle| oracle.report(Err("a repeated `init` has created a cluster".into())));
        }
    }

    /// Runs a command of an operator. In a third of the cases, its future is dropped at a random moment,
    /// after which the guest leaves or is killed. Returns `None` unless the command has succeeded.
    pub(super) async fn interruptible<T: std::fmt::Debug>(
        &self,
        site: usize,
        name: &str,
        command: impl AsyncFnOnce(&Guest) -> Result<T, String>,
    ) -> Option<T> {
        let guest = self.guest(site).await.ok()?;
        self.note(format!("{name} starts"));
        let is_interrupted = self.one_in(3);
        let interruption =
            async { if is_interrupted { self.pause().await } else { std::future::pending().await } };
        let outcome = match select(pin!(command(&guest)), pin!(interruption)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => Err("interrupted".into()),
        };
        self.note(format!("{name}: {outcome:x?}"));
        if !is_interrupted || self.one_in(2) {
            guest.exit().await;
        }
        outcome.ok()
    }

    /// Runs a command during faults. Unless it succeeds, the operator repeats it once all instances are back.
    pub(super) async fn insist<T: std::fmt::Debug>(
        &self,
        site: usize,
        name: &str,
        command: impl AsyncFn(&Guest, bool) -> Result<T, String>,
    ) -> Result<(), String> {
        let first = self.interruptible(site, name, async |guest| command(guest, false).await);
        if join(first, self.inject_faults(site)).await.0.is_some() {
            return Ok(());
        }
        self.repair(site).await?;
        let repeated = self.eventually(async || {
            let guest = self.guest(site).await?;
            let outcome = command(&guest, true).await;
            self.note(format!("{name} again: {outcome:x?}"));
            guest.exit().await;
            outcome.map(drop)
        });
        repeated.await.map_err(|why| format!("`{name}` keeps failing: {why}"))
    }

    /// Heals the network, starts all instances, and waits until each of them sees the others.
    pub(super) async fn repair(&self, site: usize) -> Result<(), String> {
        self.note("heal");
        self.world.apply(&Fault::Heal).unwrap();
        self.start_all(site).await;
        self.until_connected(site).await
    }

    pub(super) async fn until_connected(&self, site: usize) -> Result<(), String> {
        let is_connected = |instance: &Instance| {
            instance.running().is_some_and(|running| running.replicas[0].node().view().instances().len() >= 3)
        };
        let connected = self.eventually(async || {
            let late = self.sites[site].instances.iter().find(|instance| !is_connected(instance));
            late.map_or(Ok(()), |late| Err(format!("{} does not join: {:?}", late.name(), late.probe())))
        });
        connected.await
    }
}
