//! A map and a set that keep their entries in a sorted vector.
//!
//! They replace `BTreeMap` and `BTreeSet` to save build time. Each combination of key and value types
//! compiles its own B-tree, of about 7 000 lines of LLVM IR, and devts has more than a hundred such
//! combinations.
//!
//! An insertion or a removal moves all later entries, so collecting unsorted items takes quadratic time. Use
//! these types for collections with at most a few entries per member, and a B-tree for anything that grows
//! with the data or with the calls in progress. [`Table`](crate::table::Table) is faster for the large values
//! that are looked up for every event.

mod map;
mod set;

pub use map::{Entry, SortedMap};
pub use set::SortedSet;

#[cfg(test)]
mod tests;
