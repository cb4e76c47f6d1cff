//! Finds the fields that occur in an encoded state, by decoding it.

use super::erased::{AnyMachine, MachineType};
use super::field_set::FieldSet;
use super::filter::Field;
use crate::storage::blob::Blob;
use devts_proto::sorted::SortedMap;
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
    // take as long as decoding them. The names of a known field are static, so their addresses identify it.
    let decisions = RefCell::new(SortedMap::default());
    let decide_once = |field: Field<'_>| {
        if !field.is_known {
            return decide(field);
        }
        let addresses = (address(field.name), address(field.parent), address(field.owner));
        *decisions.borrow_mut().entry(addresses).or_insert_with(|| decide(field))
    };
    let state = (machine_type.decode)(encoding, &decide_once)?;
    Ok((state, present.into_inner()))
}

/// The length is part of the address, because one static string can be the start of another.
fn address(text: &str) -> (usize, usize) {
    (text.as_ptr().addr(), text.len())
}
