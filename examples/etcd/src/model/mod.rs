//! etcd's data model in one redb table: the present keys, the history of their changes, and the leases.
//!
//! An error of the type `Status` refuses a request, before anything has changed. Any other is a fault of this
//! node.

pub mod leases;
pub mod read;
mod write;

use devts::{Bytes, Event};
use redb::{ReadOnlyTable, TableDefinition};
use serde::{Deserialize, Serialize};
pub use write::Writer;

/// One of the kinds below, and a name.
pub type Row = (u8, &'static [u8]);
pub type Rows = ReadOnlyTable<Row, &'static [u8]>;

pub const ROWS: TableDefinition<Row, &[u8]> = TableDefinition::new("rows");

/// A number, by its name.
const NUMBER: u8 = 0;
/// A `KeyValue`, by its key.
const KEY: u8 = 1;
/// An `Event` with the previous `KeyValue`, by its revision and its place in that revision.
const HISTORY: u8 = 2;
/// A `Lease`, by its id.
const LEASE: u8 = 3;
/// Nothing, by the id of a lease and one of its keys.
const ATTACHED: u8 = 4;
/// The `Clock` of the leases.
const CLOCK: u8 = 5;

/// An encoded `Event`, which is announced under its key.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("etcd.changed")]
pub struct Changed(pub Bytes);

/// Returns whether a key is in a range. In etcd's API, an empty end selects one key, and `\0` has no limit.
pub fn covers(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => key >= start,
        _ => start <= key && key < end,
    }
}
