//! Keeps the instances running, under load and under faults, while a deployment waits for them.

use super::Releases;
use super::clients::Clients;
use super::hosts::Hosts;
use super::instance::{Instance, Probe};
use super::script::Version;
use crate::process::Process;
use crate::sim::cluster::PORT;
use crate::sim::failure::Broken;
use crate::sim::recorder::Recorder;
use devts_sim::{Machine, MachineId, Rng, World};
use std::collections::BTreeMap;
use std::time::Duration;

/// The DNS name that resolves to all instances.
const SEED_NAME: &str = "instances.internal";
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_INTERVAL: Duration = Duration::from_millis(400);

pub(super) struct Fleet<'a> {
    pub(super) releases: &'a Releases,
    pub(super) world: &'a World,
    pub(super) recorder: &'a Recorder,
    pub(super) hosts: Hosts<'a>,
    pub(super) instances: BTreeMap<MachineId, Instance>,
    pub(super) clients: Clients,
    /// Picks the instance for each write.
    pub(super) balancer: Rng,
    pub(super) next_write_at: Option<Duration>,
    /// Whether the instances have yet to see each other after an outage. Load alone never sets it.
    pub(super) is_recovering: bool,
    pub(super) faults_end_at: Duration,
    /// How long a wait may take once there are no faults.
    pub(super) settling: Duration,
}

impl Fleet<'_> {
    /// Starts an instance on each machine, with the data that is on its disk.
    pub(super) fn start(&mut self, machines: &[MachineId], version: Version) {
        for id in machines {
            self.instances.entry(*id).or_insert_with(|| Instance::new(*id, version)).enable(version);
        }
        self.publish_addresses();
    }

    pub(super) fn discard(&mut self, machines: &[MachineId]) {
        self.instances.retain(|id, _| !machines.contains(id));
        self.publish_addresses();
    }

    fn publish_addresses(&self) {
        self.world
            .set_name(SEED_NAME, self.instances.keys().map(|id| self.hosts.machine(*id).ip()).collect());
    }

    /// Returns the reasons why instances fail the probe.
    pub(super) fn objections(&self, probe: Probe) -> Vec<String> {
        self.instances.values().filter_map(|instance| instance.objection(&self.hosts, probe)).collect()
    }

    /// Returns the reasons why an instance that stops now may be unable to hand over its data.
    pub(super) fn disruptions(&self) -> Vec<String> {
        if self.hosts.were_disrupted(self.world.now()) {
            return vec!["a fault is active".into()];
        }
        if !self.is_recovering {
            return Vec::new();
        }
        // After a long partition, the next dial can be a minute away.
        let sees_all = |process: &Process| process.fewest_visible_instances() >= self.instances.len();
        let separated = self.instances.values().filter(|instance| !instance.process().is_some_and(sees_all));
        separated.map(|instance| format!("{instance} does not see all other instances")).collect()
    }

    /// Runs until `missing` returns an empty list.
    pub(super) async fn until(&mut self, missing: impl Fn(&Self) -> Vec<String>) -> Result<(), Broken> {
        let deadline = self.world.now().max(self.faults_end_at).saturating_add(self.settling);
        loop {
            let missing = missing(self);
            if missing.is_empty() {
                return Ok(());
            }
            if self.world.now() >= deadline {
                return Err(Broken::Unsettled { within: self.settling, missing });
            }
            self.step().await?;
        }
    }

    pub(super) async fn run_for(&mut self, time: Duration) -> Result<(), Broken> {
        let end = self.world.now() + time;
        while self.world.now() < end {
            self.step().await?;
        }
        Ok(())
    }

    pub(super) async fn step(&mut self) -> Result<(), Broken> {
        let next_fault = self.hosts.next_fault_at().unwrap_or(Duration::MAX).saturating_sub(self.world.now());
        self.world.sleep(next_fault.min(PROBE_INTERVAL)).await;
        self.hosts.play(&self.instances.keys().copied().collect());
        self.recorder.check_invariants();
        self.supervise()?;
        self.is_recovering = !self.disruptions().is_empty();
        self.write();
        Ok(())
    }

    fn supervise(&mut self) -> Result<(), Broken> {
        let now = self.world.now();
        for (id, instance) in &mut self.instances {
            if let Some(error) = instance.reap(&self.hosts, now) {
                let found = format!("{instance} exited: {error}");
                return Err(Broken::Always { name: "no instance exits unasked".into(), found });
            }
            if instance.should_launch(now) && self.hosts.is_responsive(*id) {
                self.recorder.note(&format!("{instance} starts"));
                self.recorder.count(|counts| counts.starts += 1);
                let machine = self.hosts.boot(*id);
                let process = new_process(&machine, self.releases.instances);
                let start =
                    if instance.version == Version::Old { self.releases.old } else { self.releases.new };
                instance.launch(machine, process, start, self.world.tracer());
            }
        }
        Ok(())
    }

    /// Sends the next write, if it is due, to an instance that a load balancer would use.
    fn write(&mut self) {
        let now = self.world.now();
        if self.next_write_at.is_none_or(|at| now < at) {
            return;
        }
        self.next_write_at = Some(now + WRITE_INTERVAL);
        let count = self.instances.len();
        let first = self.balancer.below(count as u64) as usize;
        let can_serve = |instance: &&Instance| instance.objection(&self.hosts, Process::can_serve).is_none();
        if let Some(instance) = self.instances.values().cycle().skip(first).take(count).find(can_serve) {
            self.clients.write(instance, self.world.tracer());
        }
    }
}

fn new_process(machine: &Machine, instances: usize) -> Process {
    let variables = [
        ("DEVTS_SEEDS", format!("{SEED_NAME}:{PORT}")),
        ("DEVTS_EXPECT", instances.to_string()),
        ("DEVTS_BIND", format!("{}:{PORT}", machine.ip())),
        ("DEVTS_DATA", "data".into()),
    ];
    Process::from_vars(variables).expect("the variables are valid").with_runtime(machine.clone())
}
