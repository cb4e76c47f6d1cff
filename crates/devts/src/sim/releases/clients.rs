//! Writes to the instances, and compares their replicas with each other and with the acknowledged writes.

use super::instance::Instance;
use super::release::{NO_READ, Replica};
use crate::error;
use crate::sim::shared::Shared;
use devts_rt::Runtime;
use devts_sim::Tracer;
use std::collections::BTreeMap;
use std::time::Duration;

/// The results of the clients' calls. Instances are identified by their names in the report.
#[derive(Default)]
pub(super) struct Clients {
    last_key: u64,
    acknowledged: Shared<BTreeMap<u64, Write>>,
    write_errors: Shared<BTreeMap<String, String>>,
    reads: Shared<BTreeMap<String, Result<Replica, String>>>,
}

struct Write {
    value: String,
    instance: String,
    at: Duration,
}

impl Clients {
    pub(super) fn write(&mut self, instance: &Instance, clock: Tracer) {
        let Some((program, machine)) = instance.program() else { return };
        self.last_key += 1;
        let key = self.last_key;
        let instance = instance.to_string();
        let acknowledged = self.acknowledged.clone();
        let errors = self.write_errors.clone();
        machine.spawn(Box::pin(async move {
            match program.write(key).await {
                Ok(value) => {
                    acknowledged
                        .with(|writes| writes.insert(key, Write { value, instance, at: clock.now() }));
                }
                Err(error) => {
                    drop(errors.with(|errors| errors.insert(instance, error::line(error.as_ref()))))
                }
            }
        }));
    }

    pub(super) fn read(&self, instance: &Instance) {
        let Some((program, machine)) = instance.program() else { return };
        let instance = instance.to_string();
        let reads = self.reads.clone();
        machine.spawn(Box::pin(async move {
            let replica = program.read().await.map_err(|error| error::line(error.as_ref()));
            reads.with(|reads| reads.insert(instance, replica));
        }));
    }

    /// Returns the reason if the instance has acknowledged no write since `since`.
    pub(super) fn refusal(&self, instance: &Instance, since: Duration) -> Option<String> {
        let name = instance.to_string();
        let is_recent = |write: &Write| write.at >= since && write.instance == name;
        if self.acknowledged.with(|writes| writes.values().any(is_recent)) {
            return None;
        }
        let error = self.write_errors.with(|errors| errors.get(&name).cloned());
        Some(format!("{name} acknowledges no write: {}", error.as_deref().unwrap_or("the call hangs")))
    }

    pub(super) fn acknowledged_keys(&self) -> Vec<u64> {
        self.acknowledged.with(|writes| writes.keys().copied().collect())
    }

    /// Returns the reason if the latest read of a rolled-back instance does not have all of `keys`.
    pub(super) fn lost_in_rollback(&self, instance: &Instance, keys: &[u64]) -> Option<String> {
        let why = match self.reads.with(|reads| reads.remove(&instance.to_string())) {
            Some(Ok(replica)) => {
                format!("key {} is missing", keys.iter().find(|key| !replica.contains_key(key))?)
            }
            Some(Err(error)) => Some(error).filter(|error| error != NO_READ)?,
            None => "the call hangs".into(),
        };
        Some(format!("{instance}: {why}"))
    }

    /// Checks the latest reads. Returns the name of the first rule that they break, and the evidence.
    pub(super) fn violation<'a>(
        &self,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> Option<(&'static str, Vec<String>)> {
        let mut reads = self.reads.get();
        let mut replicas = Vec::new();
        for name in instances.map(Instance::to_string) {
            match reads.remove(&name).unwrap_or_else(|| Err("the call hangs".into())) {
                Ok(replica) => replicas.push((name, replica)),
                Err(error) => return Some(("all replicas can be read", vec![format!("{name}: {error}")])),
            }
        }
        let lost: Vec<String> = self.acknowledged.with(|writes| {
            replicas.iter().flat_map(|(name, replica)| losses(name, replica, writes)).collect()
        });
        if !lost.is_empty() {
            return Some(("no acknowledged write is lost", lost));
        }
        Some(("all replicas are equal", first_difference(&replicas)?))
    }
}

/// Describes the acknowledged writes that a replica is missing, and those whose value has changed.
fn losses(name: &str, replica: &Replica, writes: &BTreeMap<u64, Write>) -> Vec<String> {
    let wrong = writes.iter().filter(|(key, write)| replica.get(key) != Some(&write.value));
    let (changed, missing): (Vec<_>, Vec<_>) = wrong.partition(|(key, _)| replica.contains_key(key));
    let describe = |(verb, lost): (&str, Vec<(&u64, &Write)>)| {
        let (key, Write { value, instance, at }) = lost.first()?;
        let found = replica.get(key).map(|found| format!(", and is now {found:?}")).unwrap_or_default();
        Some(format!(
            "{name} {verb} {} of {} writes: key {key} was acknowledged as {value:?} by {instance} at {:.3} \
             s{found}",
            lost.len(),
            writes.len(),
            at.as_secs_f64(),
        ))
    };
    [("is missing", missing), ("has changed", changed)].into_iter().filter_map(describe).collect()
}

fn first_difference(replicas: &[(String, Replica)]) -> Option<Vec<String>> {
    let differs = |key: &&u64| replicas.windows(2).any(|pair| pair[0].1.get(key) != pair[1].1.get(key));
    let key = replicas.iter().flat_map(|(_, replica)| replica.keys()).filter(differs).min()?;
    let describe = |(name, replica): &(String, Replica)| match replica.get(key) {
        Some(value) => format!("{name} has {value:?} for the unacknowledged key {key}"),
        None => format!("{name} is missing the unacknowledged key {key}"),
    };
    Some(replicas.iter().map(describe).collect())
}
