//! Performs a compaction. This is slow for a large state, so it runs on a blocking thread.

use super::base::{EncodedState, Profile};
use super::erased::{MachineType, Representation};
use super::field_set::FieldSet;
use super::replay::DecodedMachine;
use super::round_trip::RoundTrip;
use super::samples::Sample;
use super::state_writer::write_state;
use crate::storage::blob::Blob;
use crate::storage::encoded::{BaseState, EncodedMachine};
use crate::storage::scratch::Scratch;
use crate::triage::Triage;

/// A compaction to perform.
pub(crate) struct Task {
    /// The last command to fold into the state. A served state must be the one at this index.
    pub(crate) index: u64,
    pub(crate) source: Source,
    pub(crate) takes_sample: bool,
}

/// Where a compaction gets the new state from.
pub(crate) enum Source {
    /// It replays the commands on the old base.
    Replay,
    /// This is the encoding of the running state.
    Served(EncodedState),
    /// As `Served`, and a replay checks that the commands reproduce that state.
    ServedAndReplay(EncodedState),
    /// This is a copy of the running state.
    Copy(DecodedMachine),
    /// As `Replay`, and this copy of the running state is compared with the result. The copy may be what is
    /// wrong, so it is not stored.
    CopyAndReplay(DecodedMachine),
}

/// The result of a compaction.
pub(crate) struct Compacted {
    pub(super) base: BaseState,
    pub(super) profile: Profile,
    pub(super) sample: Option<Sample>,
    /// False if a replay was compared with the served state or its copy, and differs from it.
    pub(super) is_reproduced: bool,
    pub(super) has_compared_copy: bool,
}

/// What a compaction needs from the running machine.
pub(super) struct Compactor {
    pub(super) machine_type: MachineType,
    pub(super) scratch: Scratch,
    pub(super) triage: Triage,
    /// The profile of the old base, if it is known.
    pub(super) profile: Option<Profile>,
}

impl Compactor {
    /// Folds the commands up to the task's index into a new base.
    pub(super) fn compact(&self, encoded: &EncodedMachine, task: Task) -> Result<Compacted, String> {
        let Task { index, source, takes_sample } = task;
        let has_compared_copy = matches!(source, Source::CopyAndReplay(_));
        // If a replay is compared with the served state, `other` is the digest of the one that is not stored.
        let ((state, profile), other) = match source {
            Source::Replay => (self.replay_and_verify(encoded, index)?, None),
            Source::Served(state) => (self.verify_served(encoded, state)?, None),
            Source::ServedAndReplay(state) => {
                let replayed = self.replay(encoded, index, |_, _| false)?.0.digest()?;
                (self.verify_served(encoded, state)?, Some(replayed))
            }
            Source::Copy(copy) => (self.write_and_verify(encoded, copy)?, None),
            Source::CopyAndReplay(copy) => {
                let copied = copy.write(&self.scratch)?.digest()?;
                drop(copy);
                (self.replay_and_verify(encoded, index)?, Some(copied))
            }
        };
        let digest = (takes_sample || other.is_some()).then(|| state.digest()).transpose()?;
        let is_reproduced = other.zip(digest).is_none_or(|(other, own)| other.content == own.content);
        let is_served = other.is_some() && (is_reproduced || !has_compared_copy);
        let sample = match digest.filter(|_| takes_sample) {
            Some(digest) => {
                let map_order = Some(state.map_order(self.machine_type, &self.scratch, &profile)?);
                Some(Sample { digest, map_order, is_served, tag: 0 })
            }
            None => None,
        };
        Ok(Compacted {
            base: state.into_base(&self.scratch, index, &profile)?,
            profile,
            sample,
            is_reproduced,
            has_compared_copy,
        })
    }

    fn replay_and_verify(
        &self,
        encoded: &EncodedMachine,
        index: u64,
    ) -> Result<(EncodedState, Profile), String> {
        let mut fitting = None;
        let (state, in_use) = self.replay(encoded, index, |state, representation| {
            fitting = self.fitting_profile(state, representation);
            fitting.is_some()
        })?;
        let profile = match fitting {
            Some(profile) => profile.clone(),
            None => Profile::of(&self.round_trip(&state.state), in_use)?,
        };
        Ok((state, profile))
    }

    fn write_and_verify(
        &self,
        encoded: &EncodedMachine,
        copy: DecodedMachine,
    ) -> Result<(EncodedState, Profile), String> {
        let mut fitting = None;
        let state = copy.write_and_verify(&self.scratch, |state, representation| {
            fitting = self.fitting_profile(state, representation);
            fitting.is_some()
        })?;
        drop(copy);
        let profile = fitting.cloned().map_or_else(|| self.new_profile(encoded, &state.state), Ok)?;
        Ok((state, profile))
    }

    fn verify_served(
        &self,
        encoded: &EncodedMachine,
        state: EncodedState,
    ) -> Result<(EncodedState, Profile), String> {
        let fitting = self.profile.as_ref().filter(|profile| profile.fits(&self.round_trip(&state.state)));
        let profile = fitting.cloned().map_or_else(|| self.new_profile(encoded, &state.state), Ok)?;
        Ok((state, profile))
    }

    /// Returns the profile of the old base, if it is that of this encoding too.
    fn fitting_profile(&self, state: &Blob, representation: Representation) -> Option<&Profile> {
        let profile = self.profile.as_ref()?;
        (profile.representation == representation && profile.fits(&self.round_trip(state))).then_some(profile)
    }

    /// Verifies a state in full that was not built from the old base.
    fn new_profile(&self, encoded: &EncodedMachine, state: &Blob) -> Result<Profile, String> {
        let (old_state, in_use) = DecodedMachine::read(self.machine_type, encoded.base())?;
        drop(old_state); // there is memory for only one copy beside the running state
        Profile::of(&self.round_trip(state), in_use)
    }

    /// Replays the commands up to `index` on the old base, and encodes the result. Also returns the fields
    /// that the old base is known to use. See [`write_state`] for `verify`.
    fn replay(
        &self,
        encoded: &EncodedMachine,
        index: u64,
        verify: impl FnMut(&Blob, Representation) -> bool,
    ) -> Result<(EncodedState, FieldSet), String> {
        let build = || {
            let (mut loaded, in_use) = DecodedMachine::read(self.machine_type, encoded.base())?;
            loaded.replay(&self.scratch, &self.triage.untraced(), encoded, 0..=index)?;
            Ok((loaded.state, (loaded.timers, loaded.time, in_use)))
        };
        let (state, (timers, time, in_use)) = write_state(self.machine_type, &self.scratch, build, verify)?;
        Ok((EncodedState { state, timers, time }, in_use))
    }

    fn round_trip<'a>(&'a self, state: &'a Blob) -> RoundTrip<'a> {
        RoundTrip::new(self.machine_type, &self.scratch, state)
    }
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

#[cfg(test)]
mod tests;
