//! Rebuilds a state from a stored base and the commands after it. This is slow for a large state, so it runs
//! on a blocking thread.

use super::At;
use super::digest::Digest;
use super::envelope::Envelope;
use super::erased::{AnyMachine, AnyReply, MachineType};
use super::events::collector::Collector;
use super::fields::{FieldSet, FieldUsage};
use super::filter::Field;
use super::format::{catch, guard, is_missing_field, panicked};
use super::head;
use super::loan::LendableState;
use super::state_writer::{encoded_len, write_state};
use super::timers::{PendingTimers, Refusals};
use crate::compat::head::BaseContents;
use crate::storage::blob::Blob;
use crate::storage::encoded::{BaseState, EncodedMachine, freed_in_steps};
use crate::storage::scratch::Scratch;
use crate::triage::{Suspect, Triage};
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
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

/// An encoded state, and the timers that were pending in it.
pub(crate) struct EncodedState {
    state: Blob,
    timers: PendingTimers,
    /// The time of the last command.
    time: Duration,
}

impl EncodedState {
    fn digest(&self) -> Result<Digest, String> {
        Ok(self.timers.extend_digest(Digest::of(&self.state)?))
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
            let (base, _) = guard(|| to_base(machine_type, scratch, initial()?, 0, FieldSet::default()))
                .map_err(|why| format!("cannot store the initial state of `{}`: {why}", machine_type.name))?;
            encoded.replace_base(base);
        }
        let (mut loaded, in_use) = DecodedMachine::read(machine_type, encoded.base())?;
        if let Some(base) = loaded.base_with_new_fields(scratch, encoded.base(), in_use) {
            encoded.replace_base(base);
        }
        if triage.trace.is_on() {
            triage.trace.mark_batch(u64::MAX); // all are one batch, so that ordinary turns write no mark
        }
        loaded.replay(scratch, triage, encoded, u64::MAX)?;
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
        let (written, ()) = write_state(self.machine_type, scratch, || Ok((&*self.state, ()))).ok()?;
        if written.len() == base.state.len() {
            return None; // unchanged too, but in the human-readable representation
        }
        let (contents, timers) = head::read(base).ok()?;
        let (_, stored) = decode_with_fields(self.machine_type, &contents.state, true).ok()?;
        let (_, current) = decode_with_fields(self.machine_type, &written, false).ok()?;
        if current.iter().all(|field| stored.contains(field)) {
            return None;
        }
        let written = EncodedState { state: written, timers, time: self.time };
        to_base(self.machine_type, scratch, written, base.index, in_use).ok().map(|(base, _)| base)
    }

    /// Applies the commands after the base, up to this index.
    fn replay(
        &mut self,
        scratch: &Scratch,
        triage: &Triage,
        encoded: &EncodedMachine,
        until: u64,
    ) -> Result<(), String> {
        for command in encoded.commands() {
            let (index, value) = command.map_err(|error| error.to_string())?;
            if index > until {
                break;
            }
            self.apply(index, &value, triage, None)?;
            scratch.activity.add(value.len());
        }
        Ok(())
    }

    /// Decodes the state in a base. Also returns the fields that it is known to use.
    fn read(machine_type: MachineType, base: &BaseState) -> Result<(DecodedMachine, FieldSet), String> {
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
            None => decode_with_fields(machine_type, &bytes, false)?,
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
        let input = input.ok_or_else(|| failed("it was written by a newer release of devts", RESUMES))?;
        let first_timer = || Some(self.timers.iter().next()?.1.command.clone());
        let of_timer = input.command.is_none().then(first_timer).flatten();
        let command = input.command.as_deref().or(of_timer.as_deref()).unwrap_or_default();
        let suspect = Suspect { id: input.id, index, command };
        let mut apply = || catch(|| input.apply_to(&mut *self.state, &mut self.timers, collector));
        let is_traced = triage.trace.isolates(index) && !input.is_skipped;
        match if is_traced { triage.apply_traced(suspect, apply) } else { apply() } {
            Ok(Ok(effects)) => Ok((input, effects)),
            // This binary cannot decode a command that others have applied, so it must not be skipped.
            Ok(Err(why)) => Err(failed(&why, RESUMES)),
            Err(message) => Err(failed(&panicked(&message), &triage.advice(suspect))),
        }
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

/// The result of [`compact`].
pub(crate) struct Compacted {
    pub(crate) base: BaseState,
    pub(crate) digest: Digest,
    /// The digest of the replayed state, if the base was made of the served state instead.
    pub(crate) replayed: Option<Digest>,
}

/// Where a compaction gets the new state from.
pub(crate) enum Source {
    /// It replays the commands on the old base.
    Replay,
    /// This is the encoding of the running state.
    Served(EncodedState),
    /// As `Served`, and a replay checks that the commands reproduce that state.
    ServedAndReplay(EncodedState),
}

/// Folds the commands up to this index into a new base. A served state must be the one at that index.
pub(super) fn compact(
    machine_type: MachineType,
    scratch: &Scratch,
    triage: &Triage,
    encoded: &EncodedMachine,
    index: u64,
    source: Source,
) -> Result<Compacted, String> {
    let replay = || {
        let (state, (timers, time, in_use)) = write_state(machine_type, scratch, || {
            let (mut loaded, in_use) = DecodedMachine::read(machine_type, encoded.base())?;
            loaded.replay(scratch, &triage.untraced(), encoded, index)?;
            Ok((loaded.state, (loaded.timers, loaded.time, in_use)))
        })?;
        Ok::<_, String>((EncodedState { state, timers, time }, in_use))
    };
    let (state, in_use, replayed) = match source {
        Source::Replay => replay().map(|(state, in_use)| (state, in_use, None))?,
        Source::Served(state) => (state, DecodedMachine::read(machine_type, encoded.base())?.1, None),
        Source::ServedAndReplay(state) => {
            let (replayed, in_use) = replay()?;
            (state, in_use, Some(replayed.digest()?))
        }
    };
    let (base, digest) = to_base(machine_type, scratch, state, index, in_use)?;
    Ok(Compacted { base, digest, replayed })
}

/// Returns the warning for a replay up to `index` whose result differs from the running state.
pub(super) fn not_reproduced(machine_type: MachineType, index: u64) -> String {
    format!(
        "replaying the commands up to {index} on the stored state of `{}` does not reproduce the running \
         state, so a restart would change it. `apply` must be deterministic, and every field that it depends \
         on must be serialized",
        machine_type.name
    )
}

/// Builds a base from an encoded state, after checking that the state survives a round trip.
pub(super) fn to_base(
    machine_type: MachineType,
    scratch: &Scratch,
    EncodedState { state: written, timers, time }: EncodedState,
    index: u64,
    in_use: FieldSet,
) -> Result<(BaseState, Digest), String> {
    let digest = Digest::of(&written)?;
    let (state, present) =
        write_state(machine_type, scratch, move || decode_with_fields(machine_type, &written, false))?;
    if Digest::of(&state)?.content != digest.content {
        return Err("it changes when it is serialized and deserialized".into());
    }
    let fields = FieldUsage::of(machine_type, scratch, &state, digest, &present, in_use);
    let head = head::write(time, fields, &timers)?;
    Ok((BaseState { head, state, index }, timers.extend_digest(digest)))
}

/// Decodes a state, and collects the fields that occur in it.
fn decode_with_fields(
    machine_type: MachineType,
    bytes: &Blob,
    drops_unknown: bool,
) -> Result<(Box<dyn AnyMachine>, FieldSet), String> {
    let present = RefCell::new(FieldSet::default());
    let collect = |field: Field<'_>| {
        present.borrow_mut().insert(field);
        drops_unknown && !field.is_known
    };
    let state = (machine_type.decode)(bytes, &collect)?;
    Ok((state, present.into_inner()))
}

#[cfg(test)]
mod tests {
    use super::{
        At, BaseState, DecodedMachine, EncodedMachine, Envelope, MachineType, Scratch, Source, Triage,
        compact,
    };
    use crate::Machine;
    use crate::machine::erased::downcast_state;
    use crate::machine::format::encode;
    use serde::{Deserialize, Serialize};
    use std::time::Duration;

    /// Does not round-trip: `Twice` is deserialized as `Once`.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Once(f64),
        Twice(u64),
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Stock {
        tea: u64,
        #[serde(default)]
        rest: Option<Amount>,
    }

    impl Machine for Stock {
        const NAME: &'static str = "stock";
        type Command = u64;
        type Reply = ();

        fn apply(&mut self, boxes: u64, _at: &mut At) {
            self.tea += boxes;
            self.rest = (boxes == 0).then_some(Amount::Twice(1));
        }
    }

    /// Builds a stored state with `tea: 2` at 300 s, embedded in its head, followed by these commands.
    fn stored(commands: &[u64]) -> EncodedMachine {
        let head = b"\xa2\x65state\x46\xa1\x63tea\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x00";
        let mut encoded = EncodedMachine::default();
        encoded.replace_base(BaseState { head: head[..].into(), ..BaseState::default() });
        for (index, boxes) in (1..).zip(commands) {
            let sent = Envelope {
                id: index,
                time: Duration::ZERO,
                command: Some(encode(boxes).unwrap().to_vec().into()),
            };
            encoded.push(index, &sent.encode());
        }
        encoded
    }

    #[test]
    fn compaction_preserves_the_state() {
        let stock = MachineType::of::<Stock>();
        let tea = |loaded: &DecodedMachine| downcast_state::<Stock>(&*loaded.state).tea;
        let mut encoded = stored(&[10, 100, 1000]);
        for index in 1..=3 {
            let loaded = DecodedMachine::of(stock, &mut encoded).unwrap();
            assert_eq!((tea(&loaded), loaded.time.as_secs()), (1112, 300));
            encoded.replace_base(
                compact(stock, &Scratch::default(), &Triage::default(), &encoded, index, Source::Replay)
                    .unwrap()
                    .base,
            );
        }
        assert_eq!(
            (tea(&DecodedMachine::of(stock, &mut encoded).unwrap()), encoded.commands_len()),
            (1112, 0)
        );
    }

    #[test]
    fn compaction_fails_if_the_state_does_not_round_trip() {
        let refused = compact(
            MachineType::of::<Stock>(),
            &Scratch::default(),
            &Triage::default(),
            &stored(&[0]),
            1,
            Source::Replay,
        )
        .err();
        assert_eq!(refused.as_deref(), Some("it changes when it is serialized and deserialized"));
    }
}
