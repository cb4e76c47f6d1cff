//! Traces structs by field name instead of by position.
//!
//! For codecs with field names, this finds the required fields: each pass supplies the fields known so far,
//! and the type either accepts them or reports the next missing one. For postcard, it finds aliases and
//! reaches the fields after one that cannot be constructed.

use super::pass::{SampleRejected, Tracer, enter};
use super::tree::Id;
use serde::de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor, value::StrDeserializer};
use std::any::type_name;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

/// Deserializes a field or variant name, and also returns an id of the field or variant that the name refers
/// to. Names with the same id are aliases.
///
/// Only derived implementations have aliases. They parse names into an enum, whose discriminant serves as the
/// id.
pub(super) fn part<'de, S: DeserializeSeed<'de>>(
    seed: S,
    name: &'static str,
) -> Result<(S::Value, Option<u64>), SampleRejected> {
    let name: StrDeserializer<'_, SampleRejected> = name.into_deserializer();
    let part = seed.deserialize(name)?;
    let id = part_id(type_name::<S::Value>(), &|mut hasher| discriminant(&part).hash(&mut hasher));
    Ok((part, id))
}

fn part_id(type_name: &str, hash_discriminant: &dyn Fn(&mut dyn Hasher)) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    hash_discriminant(&mut hasher);
    type_name.ends_with("::__Field").then(|| hasher.finish())
}

/// The fields that a pass supplies.
#[derive(Clone, Copy)]
pub(super) enum Selection {
    /// The fields that are known to be required.
    Required,
    /// The fields for which a sample can be constructed. If any field has to be omitted, the struct itself
    /// cannot be constructed, but the supplied fields are still traced.
    Possible,
}

/// Supplies the names and values of selected fields.
pub(super) struct Fields<'a, 't> {
    tracer: &'a mut Tracer<'t>,
    node_id: Id,
    sample: usize,
    selection: Selection,
    next: usize,
    /// Whether this pass has visited a field that was not fully traced yet.
    is_useful: bool,
}

impl<'a, 't> Fields<'a, 't> {
    pub(super) fn new(tracer: &'a mut Tracer<'t>, node_id: Id, sample: usize, selection: Selection) -> Self {
        Fields { tracer, node_id, sample, selection, next: 0, is_useful: false }
    }

    pub(super) fn visit<'de, V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, SampleRejected> {
        let result = visitor.visit_map(&mut self);
        if self.record_outcome(result.as_ref().err()) { Err(SampleRejected::RECORDED) } else { result }
    }

    /// Records a missing or duplicate field that the visitor has reported. Returns `true` if the pass must
    /// fail with an error that is already recorded, instead of returning the visitor's result.
    fn record_outcome(&mut self, error: Option<&SampleRejected>) -> bool {
        let tree = &mut *self.tracer.tree;
        if let Selection::Required = self.selection {
            return error
                .and_then(|error| error.missing)
                .is_some_and(|name| tree.require(self.node_id, name));
        }
        if error.is_some_and(|error| error.is_duplicate) {
            tree.skip_alias(self.node_id, self.next); // this name is an alias of an earlier one
        } else if tree.is_by_name() && !tree.is_broken(self.node_id) {
            return false;
        } else if !self.is_useful {
            tree.finish(self.node_id);
        }
        true
    }

    /// Advances to the next selected field, and returns its name.
    fn next_name(&mut self) -> Option<&'static str> {
        let (number, name) = match self.selection {
            Selection::Required => self.tracer.tree.required_field(self.node_id, self.next),
            Selection::Possible => self.tracer.tree.possible_field(self.node_id, self.next),
        }?;
        self.next = number;
        Some(name)
    }

    /// Records the id of the current field. If its name is an alias of an earlier one, skips it and returns
    /// `true`.
    fn skip_if_alias(&mut self, part: Option<u64>) -> bool {
        let tree = &mut *self.tracer.tree;
        let is_alias = tree.is_by_name() && tree.set_part(self.node_id, self.next, part);
        if is_alias {
            tree.skip_alias(self.node_id, self.next);
            self.is_useful = true;
        }
        is_alias
    }

    /// Returns the tree node of the current field's value, and moves past the field.
    fn take_value(&mut self) -> Option<Id> {
        let node_id = self.tracer.child(Some(self.node_id), self.next);
        self.is_useful |= node_id.is_some_and(|node_id| !self.tracer.tree.is_done(node_id));
        self.next += 1;
        node_id
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_> {
    type Error = SampleRejected;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleRejected> {
        let Some(name) = self.next_name() else { return Ok(None) };
        let (key, part) = part(seed, name)?;
        if self.skip_if_alias(part) { Err(SampleRejected::RECORDED) } else { Ok(Some(key)) }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, SampleRejected> {
        let node_id = self.take_value();
        let mut value = enter(self.tracer, node_id, self.sample, seed);
        if let Err(refused) = &mut value {
            // A missing or duplicate field inside the value belongs to a nested struct, not to this one.
            refused.missing = None;
            refused.is_duplicate = false;
        }
        value
    }
}
