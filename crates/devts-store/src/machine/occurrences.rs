//! Finds the fields that occur in an encoded state, by decoding it.

use super::erased::{AnyMachine, MachineType};
use super::field_set::FieldSet;
use super::filter::Field;
use crate::storage::blob::Blob;
use devts_proto::sorted::SortedMap;
use hashbrown::HashTable;
use std::cell::RefCell;

/// The fields that occur in a state, by [`Field::owner`]. Two structs can have the same name for a field, and
/// for its parent.
#[derive(Clone, Debug, Default)]
pub(super) struct Occurrences(SortedMap<&'static str, FieldSet>);

impl Occurrences {
    /// Returns whether this field occurs in the same type of struct.
    pub(super) fn contains(&self, field: Field<'_>) -> bool {
        self.0.get(field.owner).is_some_and(|fields| fields.contains(field))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.0.iter().flat_map(|(&owner, fields)| fields.iter().map(move |field| Field { owner, ..field }))
    }

    /// Returns the fields as they are stored: without their types.
    pub(super) fn fields(&self) -> FieldSet {
        self.iter().collect()
    }
}

/// Decodes a state without the fields that `hides` selects. Also returns the fields that occur outside the
/// values of those.
pub(super) fn decode_with_fields(
    machine_type: MachineType,
    encoding: &Blob,
    hides: &dyn Fn(Field<'_>) -> bool,
) -> Result<(Box<dyn AnyMachine>, Occurrences), String> {
    let present = RefCell::new(Occurrences::default());
    let decide = |field: Field<'_>| {
        present.borrow_mut().0.entry(field.owner).or_default().insert(field);
        hides(field)
    };
    // A large state has millions of occurrences of a few fields, and comparing their names each time would
    // take as long as decoding them.
    let decisions = RefCell::new(HashTable::<(FieldId, bool)>::new());
    let decide_once = |field: Field<'_>| {
        if !field.is_known {
            return decide(field);
        }
        let id = FieldId::of(field);
        let mut decisions = decisions.borrow_mut();
        if let Some(&(_, is_hidden)) = decisions.find(id.hash(), |(other, _)| *other == id) {
            return is_hidden;
        }
        let is_hidden = decide(field);
        decisions.insert_unique(id.hash(), (id, is_hidden), |(id, _)| id.hash());
        is_hidden
    };
    let state = (machine_type.decode)(encoding, &decide_once)?;
    Ok((state, present.into_inner()))
}

/// Identifies a known field by the addresses of its names, which are static.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FieldId {
    name: (usize, usize),
    parent: (usize, usize),
    owner: (usize, usize),
}

impl FieldId {
    fn of(field: Field<'_>) -> FieldId {
        FieldId { name: address(field.name), parent: address(field.parent), owner: address(field.owner) }
    }

    /// Fibonacci hashing. The input cannot choose the addresses, so it cannot cause collisions.
    fn hash(self) -> u64 {
        ((self.name.0 ^ self.parent.0) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// The length is part of the address, because one static string can be the start of another.
fn address(text: &str) -> (usize, usize) {
    (text.as_ptr().addr(), text.len())
}
