//! Turns an encoded state into a base, after verifying that it survives a restart and a rollback.
//!
//! A full verification decodes and encodes the state once, to see that it stays the same, and again for each
//! group of [fields](super::fields) that may have their default value. Its result is a [`Profile`]. Most later
//! states have the same profile, and a single pass confirms that.

use super::digest::Digest;
use super::erased::{MachineType, Representation};
use super::field_set::FieldSet;
use super::fields::FieldUsage;
use super::head;
use super::round_trip::RoundTrip;
use super::timers::PendingTimers;
use crate::storage::blob::{Blob, LARGE};
use crate::storage::encoded::BaseState;
use crate::storage::scratch::Scratch;
use std::time::Duration;

/// An encoded state, and the timers that were pending in it.
pub(crate) struct EncodedState {
    pub(super) state: Blob,
    pub(super) timers: PendingTimers,
    /// The time of the last command.
    pub(super) time: Duration,
}

impl EncodedState {
    pub(super) fn digest(&self) -> Result<Digest, String> {
        Ok(self.timers.extend_digest(Digest::of(&self.state)?))
    }

    /// Verifies the state in full, and builds the base at `index` from it.
    pub(super) fn into_checked_base(
        self,
        machine_type: MachineType,
        scratch: &Scratch,
        index: u64,
        in_use: FieldSet,
    ) -> Result<BaseState, String> {
        let profile = Profile::of(&RoundTrip::new(machine_type, scratch, &self.state), in_use)?;
        self.into_base(scratch, index, &profile)
    }

    /// Builds the base at `index` from a state that has this profile.
    pub(super) fn into_base(
        self,
        scratch: &Scratch,
        index: u64,
        profile: &Profile,
    ) -> Result<BaseState, String> {
        let EncodedState { mut state, timers, time } = self;
        if matches!(state, Blob::Memory(_)) && state.len() >= LARGE {
            scratch.adopt(vec![&mut state]).map_err(|error| error.to_string())?;
        }
        Ok(BaseState { head: head::write(time, profile.fields.clone(), &timers)?, state, index })
    }
}

/// What a full verification has found out about a state.
///
/// A profile is valid only for the binary that made it, so it is never read from a stored base. Confirming it
/// skips the values of the default fields, and relies on an earlier pass having decoded the same values.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    fields: FieldUsage,
    pub(super) representation: Representation,
}

impl Profile {
    /// Verifies a state in full. The fields that are known to be `in_use` are not tested again.
    pub(super) fn of(round_trip: &RoundTrip<'_>, in_use: FieldSet) -> Result<Profile, String> {
        for representation in [Representation::Compact, Representation::HumanReadable] {
            if let Some(present) = round_trip.run(&FieldSet::default(), representation)? {
                let fields = FieldUsage::of(round_trip, representation, &present, in_use);
                return Ok(Profile { fields, representation });
            }
        }
        Err("it changes when it is serialized and deserialized".into())
    }

    /// Returns whether another state has this profile too: it has no further fields, and stays the same when it
    /// is decoded without the default fields.
    pub(super) fn fits(&self, round_trip: &RoundTrip<'_>) -> bool {
        let present = round_trip.run(&self.fields.defaults, self.representation);
        present.is_ok_and(|present| present.is_some_and(|present| self.fields.covers(&present)))
    }
}
