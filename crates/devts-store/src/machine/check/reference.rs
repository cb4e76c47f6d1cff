//! `Reference`: the instance of a state machine with which a [`Check`](super::Check) compares the nodes.
//!
//! It also applies each command to copies of itself that were encoded and decoded, as in a restart. Comparing
//! them after the command, instead of before it, reveals only the fields that matter. A cache that `apply`
//! rebuilds makes no difference.
//!
//! A copy is made as soon as a command is applied, so that a state which cannot be stored is attributed to
//! that command.

use crate::machine::Machine;
use crate::machine::digest::Digest;
use crate::machine::erased::{AnyMachine, MachineType};
use crate::machine::events::collector::{Collector, describe};
use crate::machine::format::{guard, visit_names};
use crate::machine::map_order;
use crate::machine::replay::Input;
use crate::machine::round_trip::CHANGES;
use crate::machine::state_codec;
use crate::machine::state_writer::{Written, write_in_memory};
use crate::machine::timers::PendingTimers;
use crate::storage::scratch::Scratch;
use crate::support::hash::{hash_bytes, hash_words};
use bytes::Bytes;
use std::cell::OnceCell;

/// Up to this size, each command gets a new copy. A larger state is decoded proportionally less often.
const SMALL_STATE_BYTES: usize = 64 << 10;
/// One copy lasts for about this many commands, because a cache that is rebuilt in part fails only later.
const COMMANDS_PER_LASTING_COPY: u64 = 8;

/// What a command has left behind on one instance.
pub(super) struct Outcome {
    pub(super) hashes: Hashes,
    /// The reply and the events, as text.
    pub(super) outputs: String,
    encoded: Result<Written, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hashes {
    /// The digest of the state, the timers, the reply and the events.
    pub(super) digest: Digest,
    /// The order of those maps in the state that keep it.
    pub(super) map_order: u64,
}

impl Outcome {
    pub(super) fn new(
        machine_type: MachineType,
        state: &dyn AnyMachine,
        timers: &PendingTimers,
        outputs: String,
    ) -> Outcome {
        let encoded = write_in_memory(machine_type, state);
        let written = encoded.as_ref().ok();
        let state = written.and_then(|written| digest_of(written.bytes.clone())).unwrap_or_default();
        let hash = hash_bytes(outputs.as_bytes());
        let digest = timers.extend_digest(state).then(Digest { content: hash, order: hash });
        let map_order = written.filter(|written| written.has_large_custom_map).map_or(0, |written| {
            map_order::hash(
                machine_type,
                &Scratch::default(),
                &written.bytes.clone().into(),
                written.representation,
            )
            .expect("the scratch files are in memory")
        });
        Outcome { hashes: Hashes { digest, map_order }, outputs, encoded }
    }
}

/// The result of a command on the reference instance.
pub(super) struct Step {
    pub(super) hashes: Hashes,
    pub(super) has_events: bool,
    /// Describes how the result would differ on a node that has restarted, or why it cannot be stored.
    pub(super) violation: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Reference<M> {
    instance: Instance<M>,
    has_applied: bool,
    /// A copy of the state after the last command.
    new_copy: Option<Instance<M>>,
    lasting_copy: Option<Instance<M>>,
    /// The first command since the last copy, if a large state has gone without one.
    uncopied_since: Option<u64>,
}

impl<M: Machine> Reference<M> {
    pub(super) fn pending_timers(&self) -> usize {
        self.instance.timers.len()
    }

    pub(super) fn apply(&mut self, input: &Input<'_>) -> Result<Step, String> {
        if !std::mem::replace(&mut self.has_applied, true) {
            // No store starts with an initial state that it cannot store.
            self.new_copy = self.instance.state.encode().and_then(|encoded| self.instance.copy(encoded)).ok();
        }
        let copies = [self.lasting_copy.take(), self.new_copy.take()];
        let first_timer = self.instance.timers.iter().next().map(|(_, timer)| timer.command.clone());
        let cheap_copy =
            Machine::cheap_copy(&self.instance.state).map(|copy| (copy, content_of(&self.instance.state)));
        let Applied { outcome, has_events } = self.instance.apply(input)?;
        let command = || name_command::<M>(input.index, input.command().or(first_timer.as_deref()));

        let mut violation = cheap_copy.filter(|(copy, before)| content_of(copy) != *before).map(|_| {
            format!(
                "the result of `cheap_copy` differs from the state before {}. It must have every field, and share \
                 nothing that a command changes",
                command()
            )
        });
        for copy in copies.into_iter().flatten() {
            match copy.follow(input, &self.instance, &outcome) {
                Ok(copy) => self.offer_lasting_copy(copy, input.index),
                Err(difference) => violation = Some(explain_difference(&command(), &difference)),
            }
        }
        if let Err(why) = outcome.encoded.and_then(|written| self.renew_copy(written.bytes, input.index)) {
            violation = Some(format!("the state cannot be stored after {}: {why}", command()));
        }
        Ok(Step { hashes: outcome.hashes, has_events, violation })
    }

    /// Copies the state after this command, unless it is large and the command is left out.
    fn renew_copy(&mut self, encoded: Bytes, index: u64) -> Result<(), String> {
        if !Choice::Copy.is_drawn(index, encoded.len().div_ceil(SMALL_STATE_BYTES) as u64) {
            self.uncopied_since.get_or_insert(index);
            return Ok(());
        }
        let uncopied_since = self.uncopied_since.take();
        let copy = self.instance.copy(encoded).map_err(|why| match uncopied_since {
            Some(first) => {
                format!("{why}. The state is large, so any command from {first} on may be the cause")
            }
            None => why,
        })?;
        self.new_copy = Some(copy);
        Ok(())
    }

    /// Keeps the first copy that has followed a command, and now and then the newer one instead.
    fn offer_lasting_copy(&mut self, copy: Instance<M>, index: u64) {
        if self.lasting_copy.is_none() || Choice::Renewal.is_drawn(index, COMMANDS_PER_LASTING_COPY) {
            self.lasting_copy = Some(copy);
        }
    }
}

/// What happens only for random commands. A fixed interval could keep missing one of a periodic workload.
#[derive(Clone, Copy)]
enum Choice {
    Copy,
    Renewal,
}

impl Choice {
    fn is_drawn(self, index: u64, one_in: u64) -> bool {
        hash_words(&[self as u64, index]).is_multiple_of(one_in)
    }
}

#[derive(Debug, Default)]
struct Instance<M> {
    state: M,
    timers: PendingTimers,
}

struct Applied {
    outcome: Outcome,
    has_events: bool,
}

impl<M: Machine> Instance<M> {
    fn apply(&mut self, input: &Input<'_>) -> Result<Applied, String> {
        let collector = Collector::of_everything();
        let reply = input.apply_to(&mut self.state, &mut self.timers, Some(&collector))?.reply;
        let events = collector.take().unwrap_or_default();
        let outcome =
            Outcome::new(MachineType::of::<M>(), &self.state, &self.timers, describe(&*reply, &events));
        Ok(Applied { outcome, has_events: !events.is_empty() })
    }

    /// Decodes a copy from the encoding of this instance. Fails if a compaction would refuse that encoding.
    fn copy(&self, encoded: Bytes) -> Result<Self, String> {
        let state: M = state_codec::read(&encoded.clone().into(), &|_| false)?;
        let again = state.encode()?;
        let content = |encoded| digest_of(encoded).map(|digest| digest.content);
        if again != encoded && content(again) != content(encoded) {
            return Err(CHANGES.into());
        }
        Ok(Instance { state, timers: self.timers.clone() })
    }

    /// Applies a command that `original` has just applied. Fails with a description of any difference.
    fn follow(mut self, input: &Input<'_>, original: &Self, expected: &Outcome) -> Result<Self, String> {
        let outcome = guard(|| self.apply(input))?.outcome;
        if outcome.outputs != expected.outputs {
            return Err(format!("its result is {} instead of {}", outcome.outputs, expected.outputs));
        }
        if outcome.hashes != expected.hashes || !have_same_commands(&self.timers, &original.timers) {
            return Err("it leaves a different state or different timers".into());
        }
        Ok(self)
    }
}

fn content_of(state: &dyn AnyMachine) -> Option<u64> {
    Some(digest_of(state.encode().ok()?)?.content)
}

fn digest_of(encoded: Bytes) -> Option<Digest> {
    Digest::of(&encoded.into()).ok()
}

/// The digest of timers leaves out their commands, and a copy may be dropped before they fire.
fn have_same_commands(left: &PendingTimers, right: &PendingTimers) -> bool {
    left.iter().zip(right.iter()).all(|((_, left), (_, right))| {
        left.command == right.command || digest_of(left.command.clone()) == digest_of(right.command.clone())
    })
}

/// Returns the name of the first variant of an enum in a command.
fn variant_of<M: Machine>(command: &[u8]) -> Option<String> {
    let variant = OnceCell::new();
    visit_names::<M::Command>(command, &|name| {
        if name.is_variant {
            variant.get_or_init(|| name.name.to_owned());
        }
    });
    variant.into_inner()
}

fn name_command<M: Machine>(index: u64, command: Option<&[u8]>) -> String {
    match command.and_then(variant_of::<M>) {
        Some(variant) => format!("command {index} (`{variant}`)"),
        None => format!("command {index}"),
    }
}

fn explain_difference(command: &str, difference: &str) -> String {
    format!(
        "{command} differs on a state that was encoded and decoded, as in a restart: \
         {difference}. `apply` must not depend on what is not serialized, such as a field with \
         `#[serde(skip)]`, the order of a `HashMap` or a `HashSet`, or a clock"
    )
}
