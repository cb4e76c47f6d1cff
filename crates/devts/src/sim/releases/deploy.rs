//! Carries out the deployments of a run as a platform does, and checks their result.

use super::fleet::Fleet;
use super::script::{Order, Rollout, Version};
use crate::process::Process;
use crate::sim::failure::Broken;
use devts_sim::{MachineId, Plan, Rng};
use std::time::Duration;

/// The longest pause between two deployments.
const MAX_PAUSE_MS: u64 = 5000;
const READ_INTERVAL: Duration = Duration::from_secs(1);

impl Fleet<'_> {
    pub(super) async fn deploy(
        &mut self,
        script: &[Rollout],
        plan: &Plan,
        mut rng: Rng,
    ) -> Result<(), Broken> {
        self.start(&(0..self.releases.instances).map(MachineId).collect::<Vec<_>>(), Version::Old);
        self.until_all_work().await?;
        let first_keys = self.clients.acknowledged_keys();
        self.hosts.schedule(plan, self.faults_end_at);
        for rollout in script {
            self.run_for(Duration::from_millis(rng.below(MAX_PAUSE_MS))).await?;
            let line = format!("at {:.3} s: {rollout}", self.world.now().as_secs_f64());
            self.releases.started.with(|lines| lines.push(line));
            let mut machines: Vec<MachineId> = self.instances.keys().copied().collect();
            machines.sort_by_cached_key(|_| rng.next_u64());
            match *rollout {
                Rollout::Restart { to, count } => self.restart(machines, to, count).await?,
                Rollout::Replace { to, order } => self.replace(&machines, to, order).await?,
            }
            self.until_all_can_serve().await?;
            if matches!(rollout, Rollout::Restart { to: Version::Old, .. }) {
                self.check_rollback(&first_keys).await?;
            }
        }
        self.run_for(self.faults_end_at.saturating_sub(self.world.now())).await?;
        self.until_all_work().await?;
        self.compare_replicas().await
    }

    async fn restart(
        &mut self,
        mut machines: Vec<MachineId>,
        to: Version,
        count: usize,
    ) -> Result<(), Broken> {
        machines.retain(|id| self.instances[id].version != to);
        for id in machines.into_iter().skip(self.releases.instances - count) {
            self.stop(&[id]).await?;
            self.start(&[id], to);
        }
        Ok(())
    }

    async fn replace(&mut self, machines: &[MachineId], to: Version, order: Order) -> Result<(), Broken> {
        for batch in machines.chunks(if order == Order::AllAtOnce { machines.len() } else { 1 }) {
            let successors: Vec<MachineId> = batch.iter().map(|id| self.hosts.successor(*id)).collect();
            if order != Order::StopFirst {
                self.start(&successors, to);
            }
            // No program survives the loss of disks whose data a fault has kept from the other instances.
            while !self.stop(batch).await? {
                self.recorder.note("a fault has disrupted the stop, so the disks are still needed");
                self.start(batch, to);
                self.until(Fleet::disruptions).await?;
            }
            self.discard(batch);
            if order == Order::StopFirst {
                self.start(&successors, to);
            }
        }
        Ok(())
    }

    /// Stops instances together, as soon as all can serve. Returns `false` if a fault has disrupted the stop,
    /// which is the only excuse for an error.
    async fn stop(&mut self, machines: &[MachineId]) -> Result<bool, Broken> {
        self.until_all_can_serve().await?;
        let signalled_at = self.world.now();
        let was_connected = !self.is_recovering;
        for id in machines {
            let instance = self.instances.get_mut(id).expect("the instance exists");
            self.recorder.note(&format!("{instance} receives SIGTERM"));
            instance.terminate();
        }
        while machines.iter().any(|id| self.instances[id].process().is_some()) {
            self.step().await?;
        }
        let is_undisturbed = was_connected && !self.hosts.were_disrupted(signalled_at);
        for instance in machines.iter().map(|id| &self.instances[id]) {
            let found = format!("{instance} has exited: {}", instance.error.as_deref().unwrap_or("success"));
            if is_undisturbed && instance.error.is_some() {
                return Err(Broken::Always { name: "a stop succeeds".into(), found });
            }
            self.recorder.note(&found);
        }
        Ok(is_undisturbed)
    }

    async fn until_all_can_serve(&mut self) -> Result<(), Broken> {
        self.until(|fleet| fleet.objections(Process::can_serve)).await
    }

    /// Waits until each instance is ready and acknowledges a write, so that a run cannot pass without writes.
    async fn until_all_work(&mut self) -> Result<(), Broken> {
        let since = self.world.now();
        self.until(|fleet| fleet.objections(Process::ready)).await?;
        self.instances.values().for_each(|instance| self.clients.write(instance, self.world.tracer()));
        self.until(|fleet| {
            fleet.instances.values().filter_map(|instance| fleet.clients.refusal(instance, since)).collect()
        })
        .await
    }

    /// A rollback can hide data that the next upgrade brings back, which the final comparison would miss.
    async fn check_rollback(&mut self, keys: &[u64]) -> Result<(), Broken> {
        let deadline = self.world.now().max(self.faults_end_at).saturating_add(self.settling);
        let is_old = |id: &MachineId| self.instances[id].version == Version::Old;
        for id in Vec::from_iter(self.instances.keys().copied().filter(is_old)) {
            loop {
                self.clients.read(&self.instances[&id]);
                self.step().await?;
                let Some(found) = self.clients.lost_in_rollback(&self.instances[&id], keys) else { break };
                if self.world.now() >= deadline {
                    let name = "a rollback keeps the old release's data".into();
                    return Err(Broken::Eventually { name, within: self.settling, found });
                }
                self.run_for(READ_INTERVAL).await?;
            }
        }
        Ok(())
    }

    async fn compare_replicas(&mut self) -> Result<(), Broken> {
        self.next_write_at = None;
        let deadline = self.world.now().saturating_add(self.settling);
        loop {
            self.instances.values().for_each(|instance| self.clients.read(instance));
            self.run_for(READ_INTERVAL).await?;
            let Some((rule, evidence)) = self.clients.violation(self.instances.values()) else {
                return Ok(());
            };
            if self.world.now() >= deadline {
                let found = evidence.iter().flat_map(|line| ["\n    ", line]).collect();
                return Err(Broken::Eventually { name: rule.into(), within: self.settling, found });
            }
        }
    }
}
