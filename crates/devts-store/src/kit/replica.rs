//! The machine under test on one node. Injects outages into its calls, and checks each result.
//!
//! The store repairs files that have lost commands, so its clients would not notice most mistakes. A replica
//! therefore remembers across crashes what the files must contain.

use super::disk::{FaultyDisk, Outage};
use super::engine::{Engine, Opener};
use super::pinned::Pinned;
use super::reference::{Command, Reference};
use super::report::{Coverage, Rule, Violation};
use crate::disk_machine::snapshot::Snapshot;
use crate::machine::At;
use devts::sim::Shared;
use devts::sim::host::Rng;
use devts::{Error, Result};
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_PINNED: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    Open,
    Apply,
    Sync,
    Install,
}

impl Call {
    pub(super) fn name(self) -> &'static str {
        match self {
            Call::Open => "`open`",
            Call::Apply => "`apply`",
            Call::Sync => "`sync`",
            Call::Install => "`install`",
        }
    }
}

/// A position, and the version of the state that belongs to it.
#[derive(Clone, Default)]
struct Mark {
    position: Option<Vec<u8>>,
    version: usize,
}

pub(super) struct Replica {
    // The first three fields must be dropped in this order.
    pinned: Vec<Pinned>,
    engine: Option<Box<dyn Engine>>,
    open: Opener,
    disk: FaultyDisk,
    current: Mark,
    /// Every mark that the files may have contained, oldest first.
    marks: Vec<Mark>,
    /// The index of the oldest mark that a crash may leave, and the rule that says so.
    durable: (usize, Rule),
    /// The rule to blame if a crash leaves a state that does not belong to its position.
    atomic: Rule,
    /// The outage that starts during the next call of this kind.
    pub(super) trap: Option<(Call, Outage)>,
    /// The number of disk operations in the last successful call of each kind.
    lengths: BTreeMap<Call, u64>,
    rng: Rng,
    coverage: Coverage,
}

impl Replica {
    pub(super) fn new(open: Opener, rng: Rng, coverage: Coverage) -> Replica {
        Replica {
            pinned: Vec::new(),
            engine: None,
            open,
            disk: FaultyDisk::default(),
            current: Mark::default(),
            marks: vec![Mark::default()],
            durable: (0, Rule::DURABLE_SYNC),
            atomic: Rule::ATOMIC_APPLY,
            trap: None,
            lengths: BTreeMap::new(),
            rng,
            coverage,
        }
    }

    /// Returns whether a fault explains `error`. An engine may refuse all work once it has seen an I/O error.
    pub(super) fn excuses(&self, error: &Error) -> bool {
        error.downcast_ref::<Violation>().is_none() && (self.has_seen_failure() || self.has_lost_power())
    }

    fn has_seen_failure(&self) -> bool {
        self.disk.faults.get().failures > 0
    }

    pub(super) fn has_lost_power(&self) -> bool {
        matches!(self.disk.faults.get().outage, Some((Outage::Power, _)))
    }

    pub(super) fn free_space(&mut self) {
        self.disk.faults.with(|faults| faults.outage.take_if(|(outage, _)| *outage == Outage::Full));
    }

    /// Drops the machine, without letting its destructors reach the simulated disk.
    pub(super) fn kill(&mut self) {
        self.disk.files.detach();
        self.disk.fail_after(0, Outage::Power);
        self.pinned.clear();
        self.engine = None;
        self.disk.faults = Shared::default();
    }

    pub(super) fn power_off(&mut self) {
        self.kill();
        self.disk.files.crash(&mut self.rng);
    }

    fn engine(&mut self) -> Result<&mut (dyn Engine + 'static)> {
        self.engine.as_deref_mut().ok_or_else(crashed)
    }

    /// Makes a call. If there is a trap for it, the outage starts at a random disk operation, or after the
    /// last.
    fn call<T>(&mut self, call: Call, work: impl FnOnce(&mut Replica) -> Result<T>) -> Result<T> {
        let before = self.disk.faults.get();
        let outage = self.trap.take_if(|(trapped, _)| *trapped == call).map(|(_, outage)| outage);
        if let Some(outage) = outage {
            let length = self.lengths.get(&call).copied().unwrap_or_else(|| 2 << self.rng.below(6));
            self.disk.fail_after(self.rng.below(length + 1), outage);
        }
        let result = work(self);
        let after = self.disk.faults.get();
        if let Some(outage) = outage {
            self.disk.fail_after(0, outage);
        }
        if after.failures == before.failures {
            if result.is_ok() {
                self.lengths.insert(call, after.operations - before.operations);
            }
        } else if self.has_lost_power() {
            self.coverage.count(format!("power loss inside {}", call.name()));
            // Even if the machine has ignored the error, a real process would not have got to return.
            return Err(crashed());
        } else {
            self.coverage.count(format!("full disk inside {}", call.name()));
        }
        result
    }

    /// Opens the machine if it is closed, and returns its position.
    pub(super) fn applied(&mut self, reference: &Reference) -> Result<Option<Vec<u8>>> {
        if self.engine.is_none() {
            self.recover(reference)?;
        }
        self.engine()?.applied()
    }

    /// Opens the machine, and checks what the last crash has left.
    fn recover(&mut self, reference: &Reference) -> Result {
        self.engine = Some(self.call(Call::Open, |replica| (replica.open)(Arc::new(replica.disk.clone())))?);
        let position = self.engine()?.applied()?;
        let Some(index) = self.marks.iter().rposition(|mark| mark.position == position) else {
            return Err(Rule::POSITION.broken(format!("the machine was never given {position:?}")));
        };
        let found = self.marks[index].clone();
        reference.check_state(found.version, &*self.engine()?.state()?, self.atomic)?;
        let (oldest, rule) = self.durable;
        if index < oldest {
            // An `install` that starts by deleting everything leaves a valid, empty machine.
            let rule =
                if self.atomic == Rule::ATOMIC_INSTALL && position.is_none() { self.atomic } else { rule };
            return Err(rule.broken(format!(
                "a crash has left an earlier position, with {} of the {} commands that were durable",
                found.version, self.marks[oldest].version
            )));
        }
        if found.version < self.current.version {
            self.coverage.count("unsynced commands lost");
        }
        self.marks.push(found.clone());
        self.current = found;
        Ok(())
    }

    /// Returns the version that each command has produced.
    pub(super) fn apply(
        &mut self,
        reference: &mut Reference,
        batch: Vec<(Command, At)>,
        position: &[u8],
    ) -> Result<Vec<usize>> {
        let start = self.current.version;
        let end = start + batch.len();
        for (version, (command, at)) in (start..).zip(&batch) {
            reference.record(version, command, at)?;
        }
        self.sometimes_pin(5)?;
        let batch = batch.into_iter().map(|(command, at)| (command.encoded, at)).collect();
        let mark = self.attempt(position, end, Rule::ATOMIC_APPLY);
        let replies = self.call(Call::Apply, |replica| replica.engine()?.apply(batch, position))?;
        self.current = mark;
        self.coverage.count(
            ["empty batch", "batch of one command", "batch of several commands"][replies.len().min(2)],
        );
        let rule = if self.has_seen_failure() { Rule::RETRY } else { Rule::BATCHES };
        reference.check_replies(start, &replies, rule)?;
        self.check_change(reference, Call::Apply, rule)?;
        Ok((start + 1..=end).collect())
    }

    pub(super) fn sync(&mut self) -> Result {
        self.call(Call::Sync, |replica| replica.engine()?.sync())?;
        self.promise_durability(Rule::DURABLE_SYNC);
        Ok(())
    }

    /// Returns the current version and its records.
    pub(super) fn snapshot(&mut self) -> Result<(usize, Vec<Vec<u8>>)> {
        Ok((self.current.version, self.engine()?.snapshot()?.collect::<Result<_>>()?))
    }

    pub(super) fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        let Some((tag, records)) = self.engine()?.snapshot_to_compare()? else { return Ok(None) };
        // The records must not keep the files open after a simulated crash.
        let records = records.collect::<Result<Vec<_>>>()?;
        Ok(Some((tag, Snapshot::new(records.into_iter().map(Ok)))))
    }

    /// Installs a snapshot, usually after some attempts that end in a crash. The store need not know of
    /// those, because the last attempt replaces whatever they leave.
    pub(super) fn install(
        &mut self,
        reference: &Reference,
        version: usize,
        records: &[Vec<u8>],
        position: &[u8],
    ) -> Result {
        reference.check_snapshot(version, records, Rule::COMPLETE)?;
        let complete = || records.iter().cloned().map(Ok).collect::<Vec<_>>();
        while self.trap.is_none() && self.disk.faults.get().outage.is_none() && self.rng.percent(60) {
            let mut records = complete();
            let is_cut = self.rng.percent(40);
            if is_cut {
                // The error replaces a record, because a machine may count them instead of reading to the
                // end.
                records.truncate(self.rng.below(records.len().max(1) as u64) as usize);
                records.push(Err(Error::msg("the simulated transfer has failed")));
                self.coverage.count("failed snapshot inside `install`");
            } else {
                self.trap = Some((Call::Install, Outage::Power));
            }
            if self.install_once(version, records, position).is_ok() {
                if is_cut {
                    return Err(Rule::ATOMIC_INSTALL.broken("it has ignored an error among the records"));
                }
                self.check_change(reference, Call::Install, Rule::COMPLETE)?;
            }
            self.power_off();
            self.recover(reference)?;
        }
        self.sometimes_pin(50)?;
        self.install_once(version, complete(), position)?;
        self.check_change(reference, Call::Install, Rule::COMPLETE)
    }

    fn install_once(&mut self, version: usize, records: Vec<Result<Vec<u8>>>, position: &[u8]) -> Result {
        let mark = self.attempt(position, version, Rule::ATOMIC_INSTALL);
        self.call(Call::Install, |replica| replica.engine()?.install(records, position))?;
        if (1..version).contains(&self.current.version) {
            self.coverage.count("`install` over an older state");
        }
        self.current = mark;
        self.atomic = Rule::DURABLE_INSTALL;
        self.promise_durability(Rule::DURABLE_INSTALL);
        Ok(())
    }

    /// Checks the state that a reader sees, and returns its version.
    pub(super) fn read(&mut self, reference: &Reference) -> Result<usize> {
        let rule = if self.has_seen_failure() { Rule::RETRY } else { Rule::BATCHES };
        reference.check_state(self.current.version, &*self.engine()?.state()?, rule)?;
        Ok(self.current.version)
    }

    /// Notes that the files may contain a new position from now on, even if the call fails.
    fn attempt(&mut self, position: &[u8], version: usize, atomic: Rule) -> Mark {
        let mark = Mark { position: Some(position.to_vec()), version };
        self.marks.push(mark.clone());
        self.atomic = atomic;
        mark
    }

    fn promise_durability(&mut self, rule: Rule) {
        let index = self.marks.iter().rposition(|mark| mark.position == self.current.position);
        self.durable = (index.expect("the current mark was attempted"), rule);
    }

    fn sometimes_pin(&mut self, percent: u64) -> Result {
        if self.pinned.len() < MAX_PINNED && self.rng.percent(percent) {
            let version = self.current.version;
            let pinned = Pinned::new(self.engine()?, version)?;
            self.pinned.push(pinned);
        }
        Ok(())
    }

    /// Checks the position, the state and the pinned snapshots after a successful `apply` or `install`.
    fn check_change(&mut self, reference: &Reference, call: Call, rule: Rule) -> Result {
        // The store would retry the call, which has succeeded, if it found `StorageFull` among the sources.
        let fatal = |error: Error| Error::msg(format!("cannot read the result: {error:#}"));
        let position = self.engine()?.applied().map_err(fatal)?;
        if position != self.current.position {
            return Err(
                Rule::POSITION.broken(format!("it returns {position:?}, not {:?}", self.current.position))
            );
        }
        reference.check_state(self.current.version, &*self.engine()?.state().map_err(fatal)?, rule)?;
        reference.check_digest(self.current.version, self.engine()?.digest().map_err(fatal)?)?;
        for mut pinned in std::mem::take(&mut self.pinned) {
            self.coverage.count(format!("snapshot read across {}", call.name()));
            match pinned.advance(&mut self.rng) {
                Ok(true) => pinned.check(reference)?,
                Ok(false) => self.pinned.push(pinned),
                Err(error) if self.excuses(&error) => {}
                Err(error) => {
                    return Err(Rule::PINNED.broken(format!("an earlier snapshot fails: {error:#}")));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn crashed() -> Error {
    Error::msg("the simulated process has crashed")
}
