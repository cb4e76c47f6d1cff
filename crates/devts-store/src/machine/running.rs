//! The running state machine of a node: it applies committed commands, and notifies callers, observers and
//! subscribers.

use super::base::Profile;
use super::callers::Callers;
use super::check::Verifier;
use super::compaction::{Compaction, can_encode_in_turn};
use super::compactor::{Compacted, Compactor, not_reproduced};
use super::digest::Digest;
use super::erased::{AnyMachine, MachineType};
use super::events::announcer::Announcer;
use super::final_state::FinalState;
use super::format::catch;
use super::observers::{Observer, Observers, Scope};
use super::replay::{DecodedMachine, Effects};
use super::samples::Samples;
use super::served::ServedState;
use super::state_thread::StateThread;
use super::timers::PendingTimers;
use crate::error::StoreError;
use crate::raft::replica::{Applied, Effect};
use crate::storage::discard::discard;
use crate::storage::encoded::{BaseState, EncodedMachine};
use crate::storage::scratch::Scratch;
use crate::support::busy::{Busy, BusyToken};
use crate::support::hash::hash_bytes;
use crate::support::logging::{log_line, warn_throttled};
use crate::triage::Triage;
use devts::Cluster;
use devts::toolkit::extension;
use log::Level;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The state that serves reads, with its pending commands, observers and compactions.
pub(crate) struct RunningMachine {
    machine_type: MachineType,
    running: DecodedMachine,
    pub(crate) scratch: Scratch,
    pub(crate) triage: Triage,
    pub(crate) samples: Samples,
    pub(crate) thread: StateThread,
    /// Set while a snapshot is being received, even for a replica that has been closed since.
    pub(crate) receiving: Busy,
    /// Whether this node has seen two different states after the same command.
    has_diverged: bool,
    /// The first index at which a replay has not reproduced the running state.
    not_reproduced_at: Option<u64>,
    compaction: Compaction,
    /// The profile of the stored state, if a compaction of this process has built that state.
    profile: Option<Profile>,
    /// Set while a compaction is running, even of a state that has been replaced since.
    compacting: Busy,
    /// The schema fingerprints of the commands and of the state.
    fingerprints: [u64; 2],
    pub(crate) callers: Callers,
    pub(crate) announcer: Announcer,
    observers: Observers,
    /// The highest log index that local readers and observers have seen.
    observed_index: u64,
    /// How many timers the commands that this node has applied could not set.
    refused_timers: u64,
}

/// A compaction that is running on another thread.
pub(crate) struct RunningCompaction {
    index: u64,
    started: Duration,
    _busy: BusyToken,
}

impl fmt::Debug for RunningMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.machine_type.name)
    }
}

/// Runs a closure that only reads the state. It cannot have changed anything, so a panic fails only its call.
pub(crate) fn read_state<T>(
    state: &dyn AnyMachine,
    read: impl FnOnce(&dyn AnyMachine) -> T,
) -> Result<T, StoreError> {
    catch(|| read(state)).map_err(|message| StoreError::Panicked { message })
}

impl RunningMachine {
    pub(crate) fn new(machine_type: MachineType, scratch: Scratch, triage: Triage) -> RunningMachine {
        RunningMachine {
            machine_type,
            running: DecodedMachine::initial(machine_type),
            scratch,
            triage,
            samples: Samples::default(),
            thread: StateThread::default(),
            receiving: Busy::default(),
            has_diverged: false,
            not_reproduced_at: None,
            compaction: Compaction::new(machine_type.max_bytes),
            profile: None,
            compacting: Busy::default(),
            fingerprints: (machine_type.schemas)().map(|schema| hash_bytes(schema.as_bytes())),
            callers: Callers::default(),
            announcer: Announcer::default(),
            observers: Observers::default(),
            observed_index: 0,
            refused_timers: 0,
        }
    }

    pub(crate) fn state(&self) -> &dyn AnyMachine {
        &*self.running.state
    }

    /// See [`read_state`].
    pub(crate) fn read<T>(&self, read: impl FnOnce(&dyn AnyMachine) -> T) -> Result<T, StoreError> {
        read_state(self.state(), read)
    }

    /// [Lends](super::loan) the state at index `applied` to local readers, unless they have seen a later one.
    pub(crate) fn lend(&mut self, applied: u64, node: &Cluster) {
        if applied >= self.observed_index {
            self.running.state.lend(|| extension(node), node.now());
        }
    }

    /// Returns the timestamp of the last command.
    pub(crate) fn time(&self) -> Duration {
        self.running.time
    }

    pub(crate) fn timers(&self) -> &PendingTimers {
        &self.running.timers
    }

    pub(crate) fn refused_timers(&self) -> u64 {
        self.refused_timers
    }

    pub(crate) fn command_schema(&self) -> u64 {
        self.fingerprints[0]
    }

    pub(crate) fn state_schema(&self) -> u64 {
        self.fingerprints[1]
    }

    pub(crate) fn compaction(&self) -> &Compaction {
        &self.compaction
    }

    /// Describes a state that cannot be stored, for the status and the readiness.
    pub(crate) fn storage_problem(&self) -> Option<&'static str> {
        let text = "the state of the machine cannot be stored, so its commands pile up. The log names the value \
                    to remove";
        self.compaction.has_failed().then_some(text)
    }

    pub(crate) fn set_short_of_space(&mut self, is_short: bool) {
        self.compaction.is_short_of_space = is_short;
    }

    pub(crate) fn is_compacting(&self) -> bool {
        self.compacting.is_set()
    }

    pub(crate) fn verifier(&self) -> Option<&Arc<dyn Verifier>> {
        self.callers.check.as_ref()
    }

    pub(crate) fn set_verifier(&mut self, verifier: Arc<dyn Verifier>) {
        self.announcer.audit = Some(verifier.audit());
        self.callers.check = Some(verifier);
    }

    /// Encodes the running state for a backup, unless that would block the node for long without any sign
    /// that it is needed.
    pub(crate) fn served_state(&self, encoded: &EncodedMachine) -> ServedState {
        let is_encoded = self.has_diverged || can_encode_in_turn(encoded);
        ServedState {
            compactor: self.compactor(),
            thread: self.thread.clone(),
            state: is_encoded.then(|| self.running.encode()),
            has_diverged: self.has_diverged,
        }
    }

    /// Encodes the running state, and returns its length with the blocking work that computes its digest.
    pub(crate) fn encode_for_digest(
        &self,
    ) -> Result<(u64, impl FnOnce() -> Result<Digest, String> + Send + use<>), String> {
        let encoded = self.running.encode()?;
        Ok((encoded.state.len(), move || encoded.digest()))
    }

    /// Takes the running state out of a node that will neither apply a command nor serve a read again.
    pub(crate) fn take_final_state(&mut self) -> FinalState {
        FinalState { compactor: self.compactor(), running: self.take_running() }
    }

    /// Drops a state that a failed command may have left half changed, and ends the feeds of its observers.
    pub(crate) fn abandon(&mut self, node: &Cluster) {
        discard(node, self.take_running());
        self.observers = Observers::default();
        self.announcer.feeds().end_all();
    }

    fn take_running(&mut self) -> DecodedMachine {
        self.running.state.reclaim();
        std::mem::replace(&mut self.running, DecodedMachine::initial(self.machine_type))
    }

    pub(crate) fn mark_diverged(&mut self) {
        self.has_diverged = true;
    }

    /// Describes a difference between the running state and a replay of its commands, if there has been one.
    pub(crate) fn replay_alarm(&self) -> Option<String> {
        self.not_reproduced_at.map(|index| not_reproduced(self.machine_type, index))
    }

    pub(crate) fn observed_index(&self) -> u64 {
        self.observed_index
    }

    /// Called when the disk was replaced. Log indexes may then start over, and the state may go back.
    pub(crate) fn forget_history(&mut self) {
        self.observed_index = 0;
        self.observers.on_history_replaced();
        self.announcer.forget_history();
    }

    /// Runs an applied log entry on the state machine, if it is a command. Fails if this binary cannot apply
    /// the command.
    pub(crate) fn applied(
        &mut self,
        applied: &Applied,
        encoded: &EncodedMachine,
        node: &Cluster,
    ) -> Result<(), String> {
        let Effect::Command(payload) = &applied.effect else { return Ok(()) };
        let before = self.running.time;
        let collector = self.announcer.collector();
        let (input, Effects { reply, refusals, changed }) =
            self.running.apply(applied.position.index, payload, &self.triage, collector.as_ref())?;
        let collected = collector.map(|collector| collector.take());
        if let Some((check, collected)) = self.verifier().zip(collected.as_ref()) {
            check.applied(&input, &self.running, &*reply, collected);
        }
        self.announcer.on_applied(input.index, collected, node);
        if let Some(error) = refusals.last {
            self.refused_timers += refusals.count;
            let text = format!("command {} of `{}`: {error}", input.index, self.machine_type.name);
            warn_throttled(node, "refused timer", text);
        }
        self.callers.on_applied(input.id, reply);
        self.observers.mark_changed(&changed);
        self.compaction.applied(before, &self.running, encoded, self.has_diverged, || node.now());
        Ok(())
    }

    /// Replaces the running state, from a snapshot or from the disk.
    pub(crate) fn replace_state(&mut self, loaded: DecodedMachine, node: &Cluster) {
        self.running.state.reclaim(); // it is dropped later, on another thread
        self.callers.on_state_replaced();
        self.observers.mark_everything_changed();
        self.compaction = Compaction::new(self.machine_type.max_bytes);
        self.profile = None;
        self.samples = Samples::default();
        self.not_reproduced_at = None;
        discard(node, std::mem::replace(&mut self.running, loaded));
    }

    /// Notifies the observers of the state at index `applied`, unless they saw a later state before a disk
    /// error.
    pub(crate) fn notify_observers_at(&mut self, applied: u64, node: &Cluster) {
        if applied > self.observed_index {
            self.observed_index = applied;
            self.observers.notify(&*self.running.state, |why| {
                let text = format!("closed an observer of `{}`: {why}", self.machine_type.name);
                warn_throttled(node, "observer", text);
            });
        }
    }

    /// Adopts the time of the last command that a disk machine has applied.
    pub(crate) fn set_time(&mut self, time: Duration) {
        self.running.time = time;
    }

    pub(crate) fn add_observer(&mut self, scope: Scope, observer: Box<dyn Observer>) {
        self.observers.add(scope, observer);
    }

    /// Starts a compaction if one is due and none is running. The caller runs the closure on another thread.
    pub(crate) fn start_compaction(
        &mut self,
        encoded: &EncodedMachine,
        now: Duration,
    ) -> Option<(RunningCompaction, impl FnOnce() -> Result<Compacted, String> + Send + use<>)> {
        if self.is_compacting() {
            return None;
        }
        let task = self.compaction.next(&self.running, encoded, &self.samples, now)?;
        let running = RunningCompaction { index: task.index, started: now, _busy: self.compacting.set() };
        let compactor = self.compactor();
        let encoded = encoded.clone();
        let thread = self.thread.clone();
        Some((running, move || thread.run(encoded, move |encoded| compactor.compact(&encoded, task))))
    }

    fn compactor(&self) -> Compactor {
        Compactor {
            machine_type: self.machine_type,
            scratch: self.scratch.clone(),
            triage: self.triage.clone(),
            profile: self.profile.clone(),
        }
    }

    /// Records the result of a compaction, whose state must not have been replaced meanwhile. Returns the new
    /// base of the encoded state, if there is one.
    pub(crate) fn finish_compaction(
        &mut self,
        running: RunningCompaction,
        result: Result<Compacted, String>,
        node: &Cluster,
    ) -> Option<BaseState> {
        let Compacted { base, profile, sample, is_reproduced, has_compared_copy } = match result {
            Ok(compacted) => compacted,
            Err(why) => {
                self.compaction.failed(running.index, running.started, node.now());
                let name = self.machine_type.name;
                let text = format!(
                    "cannot store the state of `{name}`: {why}. If a value is the cause, remove or change it with \
                     a command. Until then the node keeps all commands instead, and refuses them once they exceed \
                     `MAX_BYTES`"
                );
                warn_throttled(node, "state", text);
                return None;
            }
        };
        self.profile = Some(profile);
        if let Some(sample) = sample {
            self.samples.add(running.index, sample);
        }
        if self.compaction.has_failed() {
            let text = format!("the state of `{}` can be stored again", self.machine_type.name);
            log_line(node, Level::Info, text);
        }
        self.compaction.succeeded(running.index, running.started, node.now());
        if has_compared_copy && is_reproduced {
            self.compaction.on_copy_reproduced();
        } else if has_compared_copy {
            let text = format!(
                "`cheap_copy` of `{}` differs from a replay, so this node no longer uses it. Either the copy \
                 omits a field, or `apply` depends on one that is not serialized",
                self.machine_type.name
            );
            log_line(node, Level::Warn, text);
        }
        if !is_reproduced {
            self.compaction.distrust_copies();
            self.has_diverged = true;
            self.not_reproduced_at.get_or_insert(base.index);
            let text = not_reproduced(self.machine_type, base.index);
            warn_throttled(node, "replay", &text);
            self.verifier().iter().for_each(|check| check.fail(&text));
        }
        let len = base.head.len() + base.state.len() as usize;
        if len > self.machine_type.max_bytes {
            let text = format!(
                "the state of `{}` has {} bytes and exceeds its `MAX_BYTES` of {}: only commands for which \
                 `makes_room` is true are accepted",
                self.machine_type.name, len, self.machine_type.max_bytes
            );
            warn_throttled(node, "full", text);
        }
        Some(base)
    }
}
