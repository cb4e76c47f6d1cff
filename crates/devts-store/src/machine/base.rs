//! Turns an encoded state into a base, after verifying that it survives a restart and a rollback.
//!
//! A full verification decodes and encodes the state once, to see that it stays the same, and again for each
//! group of [fields](super::fields) that may have their default value. Its result is a [`Profile`]. Most
//! later states have the same profile, and a single pass confirms that.

use super::digest::Digest;
use super::erased::{MachineType, Representation};
use super::field_set::FieldSet;
use super::fields::FieldUsage;
use super::head;
use super::map_order;
use super::occurrences::Occurrences;
use super::round_trip::{CHANGES, Contents, RoundTrip};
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

    /// Hashes the [order of the maps](map_order) that keep it, in a state that has this profile.
    ///
    /// That costs one more round trip if the state has a large map other than a `HashMap` or a `BTreeMap`,
    /// and nothing otherwise. It fails only if a scratch file cannot be read.
    pub(super) fn map_order(
        &self,
        machine_type: MachineType,
        scratch: &Scratch,
        profile: &Profile,
    ) -> Result<u64, String> {
        match profile.has_large_custom_map {
            true => map_order::hash(machine_type, scratch, &self.state, profile.representation),
            false => Ok(0),
        }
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
/// Confirming a profile skips the values of the default fields, and relies on the full verification having
/// decoded the same defaults for the same types. So a profile is valid only in the binary that made it, and
/// is never read from a stored base.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    fields: FieldUsage,
    decoded: Occurrences,
    /// If this is false, no state with this profile has a map whose order counts.
    has_large_custom_map: bool,
    pub(super) representation: Representation,
}

impl Profile {
    /// Verifies a state in full. The fields that are known to be `in_use` are not tested again.
    pub(super) fn of(round_trip: &RoundTrip<'_>, in_use: FieldSet) -> Result<Profile, String> {
        for representation in [Representation::Compact, Representation::HumanReadable] {
            if let Some(contents) = round_trip.run(&FieldSet::default(), representation)? {
                let Contents { present: decoded, has_large_custom_map } = contents;
                let fields = FieldUsage::of(round_trip, representation, &decoded.fields(), in_use);
                return Ok(Profile { fields, decoded, has_large_custom_map, representation });
            }
        }
        Err(CHANGES.into())
    }

    /// Returns whether another state has this profile too: it stays the same when it is decoded without the
    /// default fields, and has no field or map that needs a test.
    pub(super) fn fits(&self, round_trip: &RoundTrip<'_>) -> bool {
        let Ok(Some(contents)) = round_trip.run(&self.fields.defaults, self.representation) else {
            return false; // a full verification follows, and reports any error
        };
        let is_tested = |field| self.fields.in_use.contains(field) || self.decoded.contains(field);
        contents.present.iter().all(is_tested)
            && (self.has_large_custom_map || !contents.has_large_custom_map)
    }
}
