//! Which fields of a stored state an older binary may drop.
//!
//! A new binary writes its new `#[serde(default)]` fields into every snapshot, even if no command has changed
//! them. An old binary can replay such a history from the Raft log, so it must be able to read the snapshot
//! too. Only the writer knows the defaults, so the writer lists the fields that have their default value
//! everywhere in the state. A reader drops an unknown field if it is on that list, and refuses the state
//! otherwise.
//!
//! The values of listed fields are still stored, so a later change of a default does not change the state.

use super::digest::Digest;
use super::erased::MachineType;
use super::filter::Field;
use super::state_writer::write_state;
use crate::storage::blob::Blob;
use crate::storage::scratch::Scratch;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// A set of fields, as names grouped by [`Field::parent`].
///
/// Type names are not part of a field's identity, because they are not stored and may change between
/// releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FieldSet(BTreeMap<String, BTreeSet<String>>);

impl FieldSet {
    pub(crate) fn contains(&self, field: Field<'_>) -> bool {
        self.0.get(field.parent).is_some_and(|names| names.contains(field.name))
    }

    pub(crate) fn insert(&mut self, field: Field<'_>) {
        if !self.contains(field) {
            self.0.entry(field.parent.into()).or_default().insert(field.name.into());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn filtered(&self, keeps: impl Fn(Field<'_>) -> bool) -> FieldSet {
        let mut kept = FieldSet::default();
        self.iter().filter(|field| keeps(*field)).for_each(|field| kept.insert(field));
        kept
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.0.iter().flat_map(|(parent, names)| names.iter().map(|name| Field::named(parent, name)))
    }
}

/// How a stored state uses its fields.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    pub(crate) fn of(
        machine_type: MachineType,
        scratch: &Scratch,
        state: &Blob,
        digest: Digest,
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
            match hide_without_loss(machine_type, scratch, state, digest, &group) {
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
    machine_type: MachineType,
    scratch: &Scratch,
    state: &Blob,
    digest: Digest,
    fields: &[Field<'_>],
) -> Option<FieldSet> {
    let mut wanted = FieldSet::default();
    fields.iter().for_each(|field| wanted.insert(*field));
    let hidden = RefCell::new(FieldSet::default());
    let hides = |field: Field<'_>| {
        let is_wanted = wanted.contains(field);
        if is_wanted {
            hidden.borrow_mut().insert(field);
        }
        is_wanted
    };
    let (encoded, ()) =
        write_state(machine_type, scratch, || Ok(((machine_type.decode)(state, &hides)?, ()))).ok()?;
    let hidden = hidden.into_inner();
    (Digest::of(&encoded).ok()?.content == digest.content && !hidden.0.is_empty()).then_some(hidden)
}
