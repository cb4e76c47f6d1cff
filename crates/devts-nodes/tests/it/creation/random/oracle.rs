//! Checks the safety properties against what callers and operators can see.
//!
//! 1. No two ids exchange data. Each key is written once, so the oracle knows the id under which it was
//!    acknowledged.
//! 2. No cluster is created and no recorded kind is founded again without a request, and an instance that
//!    serves has the recorded data.
//! 3. A backup that succeeds has every kind that has acknowledged data and is not retired.

use crate::creation::replica::Keys;
use devts::__private::founding::{ClusterRecord, IdState};
use devts_nodes::backup::Backup;
use std::collections::{BTreeMap, BTreeSet};

/// What the oracle knows about the current cluster of a site.
#[derive(Default)]
pub(super) struct Expected {
    /// `None` until an instance has served.
    pub(super) id: Option<u64>,
    /// Whether an operator has asked for a new cluster.
    pub(super) may_be_created: bool,
    /// The ids that the site had before its restores, each with the first key that the backup cannot have.
    pub(super) ancestors: BTreeMap<u64, u32>,
    /// The keys that all three disks had when the site was last at rest. An operator's request to start a
    /// kind empty removes its entry.
    pub(super) settled: BTreeMap<String, Keys>,
    /// The generation of each kind of `settled`.
    pub(super) generations: BTreeMap<String, u32>,
    /// The kinds that have acknowledged a write, and that no operator has tried to retire.
    pub(super) acknowledged: BTreeSet<String>,
    /// While an old disk is in use, the first key that is younger than all old disks. An old disk that is
    /// cut off serves what it has, as any replica of a map does, but never an empty state.
    pub(super) stale_below: Option<u32>,
    /// An instance that has an empty volume and seed addresses of the other site. An empty directory has no
    /// id, so the instance belongs to the cluster that it reaches first.
    pub(super) stray: Option<String>,
}

/// The outcome of a read.
pub(super) struct Observation<'a> {
    pub(super) site: usize,
    pub(super) host: &'a str,
    pub(super) kind: &'a str,
    pub(super) record: &'a ClusterRecord,
    pub(super) keys: &'a Keys,
    /// Whether `can_serve()` succeeded right before the read.
    pub(super) was_serving: bool,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) sites: [Expected; 2],
    /// The id of the node that each key was passed to.
    origins: Vec<u64>,
    pub(super) violation: Option<String>,
}

impl Oracle {
    pub(super) fn next_key(&self) -> u32 {
        self.origins.len() as u32
    }

    pub(super) fn new_key(&mut self, id: u64) -> u32 {
        self.origins.push(id);
        self.next_key() - 1
    }

    pub(super) fn acknowledge(&mut self, key: u32, kind: &str) {
        if let Some(site) = self.site_of(self.origins[key as usize]) {
            self.sites[site].acknowledged.insert(kind.into());
        }
    }

    fn site_of(&self, id: u64) -> Option<usize> {
        self.sites.iter().position(|site| site.id == Some(id))
    }

    pub(super) fn report(&mut self, outcome: Result<(), String>) {
        self.violation = self.violation.take().or(outcome.err());
    }

    pub(super) fn observe(&mut self, seen: &Observation) {
        let outcome = self.check_id(seen).and_then(|()| self.check_origins(seen));
        let outcome = outcome.and_then(|()| self.check_state(seen));
        self.report(outcome.map_err(|why| format!("`{}` on {} {why}", seen.kind, seen.host)));
    }

    fn check_id(&mut self, seen: &Observation) -> Result<(), String> {
        let id = seen.record.id;
        let owner = self.site_of(id.number);
        let home = &mut self.sites[seen.site];
        if !seen.was_serving || owner == Some(seen.site) {
            Ok(())
        } else if owner.is_some() {
            let is_stray = home.stray.as_deref() == Some(seen.host);
            if is_stray { Ok(()) } else { Err("serves as a member of the other cluster".into()) }
        } else if home.may_be_created
            && id.state == IdState::Created
            && !home.ancestors.contains_key(&id.number)
        {
            home.may_be_created = false;
            home.id = Some(id.number);
            Ok(())
        } else {
            Err(format!("serves with {id:x?}, which no operator has asked for"))
        }
    }

    fn check_origins(&self, seen: &Observation) -> Result<(), String> {
        let id = seen.record.id.number;
        let ancestors = &self.sites[self.site_of(id).unwrap_or(seen.site)].ancestors;
        let is_foreign = |key: &&u32| {
            let origin = self.origins[**key as usize];
            origin != id && ancestors.get(&origin).is_none_or(|limit| *key >= limit)
        };
        seen.keys.iter().find(is_foreign).map_or(Ok(()), |key| Err(format!("has key {key} of another id")))
    }

    fn check_state(&self, seen: &Observation) -> Result<(), String> {
        let Some(site) = self.site_of(seen.record.id.number) else { return Ok(()) };
        let expected = &self.sites[site];
        for (kind, entry) in seen.record.entries() {
            if expected.generations.get(&kind).is_some_and(|generation| entry.generation > *generation) {
                return Err(format!("knows that `{kind}` was founded again without a request: {entry:?}"));
            }
        }
        let Some(settled) = expected.settled.get(seen.kind).filter(|_| seen.was_serving) else {
            return Ok(());
        };
        let has_data = match expected.stale_below {
            Some(limit) => seen.keys.first().is_some_and(|key| *key < limit),
            None => settled.is_subset(seen.keys),
        };
        if has_data { Ok(()) } else { Err(format!("serves {:?} in place of {settled:?}", seen.keys)) }
    }

    /// `needed` has the kinds that had acknowledged data when the backup started.
    pub(super) fn check_backup(&mut self, site: usize, needed: &BTreeSet<String>, backup: &Backup) {
        let expected = &self.sites[site];
        let parts = backup.parts();
        let is_missing = |kind: &&String| {
            let settled = expected.settled.get(*kind).map_or(0, Keys::len);
            let least = if expected.stale_below.is_some() { settled.min(1) } else { settled };
            let part = parts.iter().find(|part| part.kind.as_ref() == Some(*kind));
            part.is_none_or(|part| part.keys.is_some_and(|keys| keys < least as u64))
        };
        let missing = needed.intersection(&expected.acknowledged).find(is_missing);
        self.report(missing.map_or(Ok(()), |kind| Err(format!("a backup is missing `{kind}`: {parts:?}"))));
    }
}
