//! Traces structs by field name instead of by position.
//!
//! For codecs with field names, this finds the required fields: each pass supplies the fields known so far,
//! and the type either accepts them or reports the next missing one. For postcard, it finds aliases and
//! reaches the fields after one that cannot be constructed.

use super::pass::{SampleRejected, Tracer, enter};
use super::tree::{Id, Tree};
use serde::de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor, value::StrDeserializer};
use std::any::type_name;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

/// Visits a struct with the fields that are known to be required.
pub(super) fn visit<'de, V: Visitor<'de>>(
    tracer: &mut Tracer<'_>,
    (node_id, sample): (Id, usize),
    visitor: V,
) -> Result<V::Value, SampleRejected> {
    let result = visitor.visit_map(&mut Fields::new(tracer, node_id, sample, Tree::required_field));
    result.map_err(|refused| match refused.missing {
        Some(name) if tracer.tree.require(node_id, name) => SampleRejected::RECORDED,
        _ => refused,
    })
}

/// Visits a struct by name, supplying only the fields for which a sample can be constructed. If any field has
/// to be omitted, the struct itself cannot be constructed, but the supplied fields are still traced.
pub(super) fn visit_possible<'de, V: Visitor<'de>>(
    tracer: &mut Tracer<'_>,
    (node_id, sample): (Id, usize),
    visitor: V,
) -> Result<V::Value, SampleRejected> {
    let mut fields = Fields::new(tracer, node_id, sample, Tree::possible_field);
    let result = visitor.visit_map(&mut fields);
    let Fields { next, is_useful, .. } = fields;
    match result {
        // A duplicate field means that this name is an alias of an earlier one.
        Err(refused) if refused.is_duplicate => tracer.tree.skip_alias(node_id, next),
        result if tracer.tree.is_by_name() && !tracer.tree.is_broken(node_id) => return result,
        _ if !is_useful => tracer.tree.finish(node_id),
        _ => {}
    }
    Err(SampleRejected::RECORDED)
}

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
    let mut hasher = DefaultHasher::new();
    discriminant(&part).hash(&mut hasher);
    let is_derived = type_name::<S::Value>().ends_with("::__Field");
    Ok((part, is_derived.then(|| hasher.finish())))
}

/// Finds the next field to visit at or after an index. Returns its index and name.
type Find = fn(&Tree, Id, usize) -> Option<(usize, &'static str)>;

/// Supplies the names and values of selected fields.
struct Fields<'a, 't> {
    tracer: &'a mut Tracer<'t>,
    node_id: Id,
    sample: usize,
    find: Find,
    next: usize,
    /// Whether this pass has visited a field that was not fully traced yet.
    is_useful: bool,
}

impl<'a, 't> Fields<'a, 't> {
    fn new(tracer: &'a mut Tracer<'t>, node_id: Id, sample: usize, find: Find) -> Fields<'a, 't> {
        Fields { tracer, node_id, sample, find, next: 0, is_useful: false }
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_> {
    type Error = SampleRejected;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, SampleRejected> {
        let Some((number, name)) = (self.find)(self.tracer.tree, self.node_id, self.next) else {
            return Ok(None);
        };
        self.next = number;
        let (key, part) = part(seed, name)?;
        if self.tracer.tree.is_by_name() && self.tracer.tree.set_part(self.node_id, number, part) {
            self.tracer.tree.skip_alias(self.node_id, number);
            self.is_useful = true;
            return Err(SampleRejected::RECORDED);
        }
        Ok(Some(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, SampleRejected> {
        let node_id = self.tracer.child(Some(self.node_id), self.next);
        self.is_useful |= node_id.is_some_and(|node_id| !self.tracer.tree.is_done(node_id));
        self.next += 1;
        let value = enter(self.tracer, node_id, self.sample, seed);
        // A missing or duplicate field inside the value belongs to a nested struct, not to this one.
        value.map_err(|refused| SampleRejected { missing: None, is_duplicate: false, ..refused })
    }
}
