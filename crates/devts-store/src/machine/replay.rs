//! Rebuilds a state from a stored base and the commands after it. This is slow for a large state, so it runs
//! on a blocking thread.

use super::base::EncodedState;
use super::envelope::Envelope;
use super::erased::{AnyMachine, AnyReply, MachineType, Representation};
use super::events::collector::Collector;
use super::field_set::FieldSet;
use super::fields::FieldUsage;
use super::filter::Field;
use super::format::{catch, guard, is_missing_field, panicked};
use super::loan::LendableState;
use super::occurrences::decode_with_fields;
use super::state_writer::{encoded_len, write_state};
use super::stored_sample::StoredSample;
use super::timers::{PendingTimers, Refusals};
use super::{At, head};
use crate::format::head::BaseContents;
use crate::storage::blob::Blob;
use crate::storage::encoded::{BaseState, EncodedMachine, freed_in_steps};
use crate::storage::scratch::Scratch;
use crate::triage::shortage::Shortage;
use crate::triage::{Suspect, Triage};
use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// A decoded state machine.
pub(crate) struct DecodedMachine {
    machine_type: MachineType,
    pub(crate) state: LendableState,
    pub(crate) timers: PendingTimers,
    /// The time of the last command.
    pub(crate) time: Duration,
    /// The index of the last command that was skipped since the state was decoded, or 0.
    pub(super) last_skipped: u64,
}

impl fmt::Debug for DecodedMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DecodedMachine").field("time", &self.time).finish_non_exhaustive()
    }
}

/// What a log entry gives to the state machine.
pub(crate) struct Input<'a> {
    /// The id of its call.
    pub(crate) id: u64,
    pub(crate) index: u64,
    time: Duration,
    /// `None` for a tick, which takes its command from a timer.
    command: Option<Cow<'a, [u8]>>,
    is_skipped: bool,
}

impl Input<'_> {
    pub(super) fn command(&self) -> Option<&[u8]> {
        self.command.as_deref()
    }

    pub(super) fn apply_to(
        &self,
        state: &mut dyn AnyMachine,
        timers: &mut PendingTimers,
        collector: Option<&Arc<Collector>>,
    ) -> Result<Effects, String> {
        // A skipped tick still removes its timer, or the next tick would fail in the same way.
        let fired = self.command.is_none().then(|| timers.take_due(self.time)).flatten();
        let Some(command) = self.command.as_deref().or(fired.as_deref()).filter(|_| !self.is_skipped) else {
            return Ok(Effects { reply: Box::new(()), refusals: Refusals::default(), changed: Vec::new() });
        };
        let mut at = At::seeded(self.index, self.time, self.id).with_collector(collector);
        at.timers = std::mem::take(timers);
        let reply = state.apply_encoded(command, &mut at);
        *timers = at.timers;
        Ok(Effects { reply: reply?, refusals: at.refusals, changed: at.changed })
    }
}

/// What a command or a tick produces beside the new state.
pub(crate) struct Effects {
    pub(crate) reply: Box<dyn AnyReply>,
    pub(crate) refusals: Refusals,
    /// The hashes of the keys that it has marked as changed.
    pub(crate) changed: Vec<u64>,
}

impl DecodedMachine {
    /// Returns the default state, before any command.
    pub(crate) fn initial(machine_type: MachineType) -> DecodedMachine {
        let timers = PendingTimers::default();
        DecodedMachine {
            machine_type,
            state: LendableState::new((machine_type.default)()),
            timers,
            time: Duration::ZERO,
            last_skipped: 0,
        }
    }

    pub(super) fn encode(&self) -> Result<EncodedState, String> {
        let state = freed_in_steps(self.state.encode()?).into();
        Ok(EncodedState { state, timers: self.timers.clone(), time: self.time })
    }

    /// Like [`encode`](Self::encode), but puts a large encoding into a file. This blocks.
    pub(super) fn write(&self, scratch: &Scratch) -> Result<EncodedState, String> {
        self.write_and_verify(scratch, |_, _| false)
    }

    /// See [`write_state`] for `verify`.
    pub(super) fn write_and_verify(
        &self,
        scratch: &Scratch,
        verify: impl FnMut(&Blob, Representation) -> bool,
    ) -> Result<EncodedState, String> {
        let (state, ()) = write_state(self.machine_type, scratch, || Ok((&*self.state, ())), verify)?;
        Ok(EncodedState { state, timers: self.timers.clone(), time: self.time })
    }

    /// See [`Machine::cheap_copy`](super::Machine::cheap_copy). It only reads the state, so a panic is no
    /// reason to stop the node.
    pub(super) fn cheap_copy(&self) -> Option<DecodedMachine> {
        let state = LendableState::new(catch(|| self.state.cheap_copy()).ok()??);
        Some(DecodedMachine { state, timers: self.timers.clone(), ..*self })
    }

    /// Like [`load`](Self::load), but keeps a replaced base in memory.
    pub(crate) fn of(
        machine_type: MachineType,
        encoded: &mut EncodedMachine,
    ) -> Result<DecodedMachine, String> {
        DecodedMachine::load(machine_type, &Scratch::default(), &Triage::default(), encoded)
    }

    /// Replays all commands. Fails if this binary cannot read the state or apply a command.
    ///
    /// The state must not depend on the defaults of the running binary. So if `encoded` has no initial state,
    /// or its base is missing fields of the state, the base is replaced, and the caller must persist it.
    pub(crate) fn load(
        machine_type: MachineType,
        scratch: &Scratch,
        triage: &Triage,
        encoded: &mut EncodedMachine,
    ) -> Result<DecodedMachine, String> {
        let mut loaded = DecodedMachine::load_base(machine_type, scratch, triage, encoded)?;
        loaded.replay(scratch, triage, encoded, 0..=u64::MAX)?;
        Ok(loaded)
    }

    /// Like [`load`](Self::load), and returns `None` if the replay does not reproduce a sample of one of its
    /// commands.
    pub(crate) fn load_like(
        sample: &StoredSample,
        machine_type: MachineType,
        scratch: &Scratch,
        triage: &Triage,
        encoded: &mut EncodedMachine,
    ) -> Result<Option<DecodedMachine>, String> {
        let mut loaded = DecodedMachine::load_base(machine_type, scratch, triage, encoded)?;
        // These commands have completed before, and a migration among them may take minutes.
        scratch.activity.unmeasured(|| loaded.replay(scratch, triage, encoded, 0..=sample.index))?;
        // An operator who gives up a command knows that this changes the state.
        if loaded.last_skipped == 0 {
            let read_errors = scratch.read_errors();
            match loaded.write(scratch).and_then(|state| state.digest()) {
                Ok(digest) if digest.content == sample.content => {}
                Err(why) if scratch.read_errors() > read_errors => return Err(why),
                Ok(_) | Err(_) => return Ok(None), // the sampled state could be encoded
            }
        }
        loaded.replay(scratch, triage, encoded, sample.index + 1..=u64::MAX)?;
        Ok(Some(loaded))
    }

    fn load_base(
        machine_type: MachineType,
        scratch: &Scratch,
        triage: &Triage,
        encoded: &mut EncodedMachine,
    ) -> Result<DecodedMachine, String> {
        if machine_type.is_none() {
            return match *encoded == EncodedMachine::default() {
                true => Ok(DecodedMachine::initial(machine_type)),
                false => {
                    Err("the data belongs to a `Store` with a state machine: add `.machine::<..>()`".into())
                }
            };
        }
        if machine_type.is_on_disk() {
            return check_disk_machine(machine_type, encoded).map(|()| DecodedMachine::initial(machine_type));
        }
        if !encoded.has_base() {
            let initial = || DecodedMachine::initial(machine_type).encode();
            let base = guard(|| initial()?.into_checked_base(machine_type, scratch, 0, FieldSet::default()))
                .map_err(|why| format!("cannot store the initial state of `{}`: {why}", machine_type.name))?;
            encoded.replace_base(base);
        }
        let (loaded, in_use) = DecodedMachine::read(machine_type, encoded.base())?;
        if let Some(base) = loaded.base_with_new_fields(scratch, encoded.base(), in_use) {
            encoded.replace_base(base);
        }
        if triage.trace.is_on() {
            triage.trace.mark_batch(u64::MAX); // all are one batch, so that ordinary turns write no mark
        }
        Ok(loaded)
    }

    /// Returns a replacement for the base that `self` was decoded from, if decoding filled in any field with
    /// its default.
    ///
    /// If the state cannot be stored, this returns `None`, and the next compaction reports the reason.
    fn base_with_new_fields(
        &self,
        scratch: &Scratch,
        base: &BaseState,
        in_use: FieldSet,
    ) -> Option<BaseState> {
        // The common case is an unchanged type, which must not cost further passes over a large state.
        if encoded_len(&*self.state, scratch).ok()? == base.state.len() {
            return None;
        }
        let written = self.write(scratch).ok()?.state;
        if written.len() == base.state.len() {
            return None; // unchanged too, but in the human-readable representation
        }
        let (contents, timers) = head::read(base).ok()?;
        let (_, stored) =
            decode_with_fields(self.machine_type, &contents.state, &|field| !field.is_known).ok()?;
        let (_, current) = decode_with_fields(self.machine_type, &written, &|_| false).ok()?;
        let stored = stored.fields();
        if current.iter().all(|field| stored.contains(field)) {
            return None;
        }
        let written = EncodedState { state: written, timers, time: self.time };
        written.into_checked_base(self.machine_type, scratch, base.index, in_use).ok()
    }

    /// Applies the commands after the base that have these indexes. A disk machine replays its commands
    /// itself.
    pub(super) fn replay(
        &mut self,
        scratch: &Scratch,
        triage: &Triage,
        encoded: &EncodedMachine,
        indexes: RangeInclusive<u64>,
    ) -> Result<(), String> {
        if self.machine_type.is_on_disk() {
            return Ok(());
        }
        for command in encoded.commands() {
            let (index, value) = command.map_err(|error| error.to_string())?;
            if index > *indexes.end() {
                break;
            }
            if index >= *indexes.start() {
                self.apply(index, &value, triage, None)?;
            }
            scratch.activity.add(value.len());
        }
        Ok(())
    }

    /// Decodes the state in a base. Also returns the fields that it is known to use.
    pub(super) fn read(
        machine_type: MachineType,
        base: &BaseState,
    ) -> Result<(DecodedMachine, FieldSet), String> {
        DecodedMachine::decode(machine_type, base).map_err(|why| {
            let advice = match is_missing_field(&why) {
                true => "If this binary has added the field, give it `#[serde(default)]`",
                false => "Run a binary whose state type can hold this data",
            };
            format!("cannot read the stored state of `{}`: {why}. {advice}", machine_type.name)
        })
    }

    fn decode(machine_type: MachineType, base: &BaseState) -> Result<(DecodedMachine, FieldSet), String> {
        let (BaseContents { state: bytes, time, fields }, timers) = head::read(base)?;
        if let Some((key, _)) = timers.iter().find(|(_, timer)| !machine_type.can_decode(&timer.command)) {
            return Err(format!("this binary cannot decode the command of the pending timer {key:?}"));
        }
        let (state, in_use) = match &fields {
            Some(FieldUsage { defaults, in_use }) => {
                let is_droppable = |field: Field<'_>| !field.is_known && defaults.contains(field);
                ((machine_type.decode)(&bytes, &is_droppable)?, in_use.clone())
            }
            None => {
                let (state, present) = decode_with_fields(machine_type, &bytes, &|_| false)?;
                (state, present.fields())
            }
        };
        let state = LendableState::new(state);
        Ok((DecodedMachine { machine_type, state, timers, time, last_skipped: 0 }, in_use))
    }

    /// Applies the command or the tick in the log entry at `index`, unless the operator has given it up.
    pub(crate) fn apply<'a>(
        &mut self,
        index: u64,
        value: &'a [u8],
        triage: &Triage,
        collector: Option<&Arc<Collector>>,
    ) -> Result<(Input<'a>, Effects), String> {
        const RESUMES: &str =
            "The store resumes at this command once the node runs a binary that can apply it";
        let name = self.machine_type.name;
        let failed =
            |why: &str, advice: &str| format!("cannot apply command {index} of `{name}`: {why}. {advice}");
        let input = self.next_input(index, value, triage);
        let Some(input) = input else {
            triage.failures.record(index);
            return Err(failed("it was written by a newer release of devts", RESUMES));
        };
        let first_timer = || Some(self.timers.iter().next()?.1.command.clone());
        let of_timer = input.command.is_none().then(first_timer).flatten();
        let command = input.command.as_deref().or(of_timer.as_deref()).unwrap_or_default();
        let suspect = Suspect { id: input.id, index, command };
        let mut apply = || catch(|| input.apply_to(&mut *self.state, &mut self.timers, collector));
        let is_traced = triage.trace.isolates(index) && !input.is_skipped;
        let error = match if is_traced { triage.apply_traced(suspect, apply) } else { apply() } {
            Ok(Ok(effects)) => return Ok((input, effects)),
            // This binary cannot decode a command that others have applied, so it must not be skipped.
            Ok(Err(why)) => failed(&why, RESUMES),
            Err(message) => {
                failed(&panicked(&message), &triage.advice(suspect, Shortage::quoted_in(&message)))
            }
        };
        triage.failures.record(index);
        Err(error)
    }

    /// Decodes a log entry, and advances the time to it.
    fn next_input<'a>(&mut self, index: u64, value: &'a [u8], triage: &Triage) -> Option<Input<'a>> {
        let Envelope { id, time, command } = Envelope::decode(value)?;
        self.time = self.time.max(time);
        let is_skipped = triage.skips.skip(id, index);
        if is_skipped {
            self.last_skipped = index;
        }
        Some(Input { id, index, time: self.time, command, is_skipped })
    }
}

/// Checks that the data belongs to this disk machine, whose state is not part of it. Marks new data as such.
fn check_disk_machine(machine_type: MachineType, encoded: &mut EncodedMachine) -> Result<(), String> {
    let expected = head::disk_machine_base(machine_type.name, encoded.base().index);
    if *encoded == EncodedMachine::default() {
        encoded.replace_base(expected);
    } else if *encoded.base() != expected {
        return Err(format!(
            "the data does not belong to the `DiskMachine` `{}`, but to a `Machine` or to a machine of another \
             name. To move data between machines, run both stores and copy it with commands",
            machine_type.name
        ));
    }
    Ok(())
}
