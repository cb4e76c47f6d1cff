//! `FieldSet`: the names of struct fields and enum variants in a user's value.

use super::filter::Field;
use serde::{Deserialize, Serialize};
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
        self.iter().filter(|field| keeps(*field)).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.0.iter().flat_map(|(parent, names)| names.iter().map(|name| Field::named(parent, name)))
    }
}

impl<'a> FromIterator<Field<'a>> for FieldSet {
    fn from_iter<I: IntoIterator<Item = Field<'a>>>(fields: I) -> FieldSet {
        let mut set = FieldSet::default();
        fields.into_iter().for_each(|field| set.insert(field));
        set
    }
}
