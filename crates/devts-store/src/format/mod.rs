//! The data that is encoded inside the fields of other data, on the wire and on disk.
//!
//! The formats of a store were designed for a plain map. State machines, commit indexes and schedules use the
//! same formats, with reserved keys and special values. These files convert between those bytes and the types
//! that the rest of the store works on. New data gets a new format number instead.

pub(crate) mod frozen_texts;
pub(crate) mod head;
pub(crate) mod ledger;
pub(crate) mod machine_entries;
pub(crate) mod proposal;
pub(crate) mod record;
pub(crate) mod unrecorded_run;
