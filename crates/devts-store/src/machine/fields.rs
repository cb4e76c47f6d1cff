//! Which fields of a stored state an older binary may drop.
//!
//! A new binary writes its new `#[serde(default)]` fields into every snapshot, even if no command has changed
//! them. An old binary can replay such a history from the Raft log, so it must be able to read the snapshot
//! too. Only the writer knows the defaults, so the writer lists the fields that have their default value
//! everywhere in the state. A reader drops an unknown field if it is on that list, and refuses the state
//! otherwise.
//!
//! The values of listed fields are still stored, so a later change of a default does not change the state.

use super::erased::Representation;
use super::field_set::FieldSet;
use super::filter::Field;
use super::round_trip::RoundTrip;
use serde::{Deserialize, Serialize};

/// How a stored state uses its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FieldUsage {
    /// Fields that have their default value wherever they occur.
    pub(crate) defaults: FieldSet,
    /// Fields that are required, or have ever had another value. They are not tested again.
    pub(crate) in_use: FieldSet,
}

impl FieldUsage {
    /// Classifies the fields that occur in an encoded state, apart from those already known to be in use.
    ///
    /// Each test decodes and encodes the whole state, so fields are tested in groups, and a group that fails
    /// is bisected.
    pub(super) fn of(
        round_trip: &RoundTrip<'_>,
        representation: Representation,
        present: &FieldSet,
        in_use: FieldSet,
    ) -> FieldUsage {
        let candidates: Vec<Field<'_>> = present.iter().filter(|field| !in_use.contains(*field)).collect();
        let mut usage = FieldUsage { defaults: FieldSet::default(), in_use };
        let mut groups = vec![candidates];
        while let Some(mut group) = groups.pop() {
            if group.is_empty() {
                continue;
            }
            match hide_without_loss(round_trip, representation, &group) {
                Some(hidden) => {
                    hidden.iter().for_each(|field| usage.defaults.insert(field));
                    // A field that is nested in a hidden one has not been tested yet.
                    group.retain(|field| !hidden.contains(*field));
                    groups.push(group);
                }
                None if group.len() == 1 => usage.in_use.insert(group[0]),
                None => groups.extend([group.split_off(group.len() / 2), group]),
            }
        }
        usage
    }
}

/// Decodes the state without these fields. Returns the fields that were hidden, if there were any and the
/// result is the same state.
fn hide_without_loss(
    round_trip: &RoundTrip<'_>,
    representation: Representation,
    fields: &[Field<'_>],
) -> Option<FieldSet> {
    let wanted: FieldSet = fields.iter().copied().collect();
    let present = round_trip.run(&wanted, representation).ok()??.present;
    Some(present.fields().filtered(|field| wanted.contains(field))).filter(|hidden| !hidden.is_empty())
}
