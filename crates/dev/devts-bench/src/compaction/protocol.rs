//! The messages between the benchmark and its members.

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum MapKind {
    BTree,
    /// A `HashMap` encodes its entries in a different order each time it is built.
    Hash,
}

impl MapKind {
    pub(super) fn type_name(self) -> &'static str {
        match self {
            MapKind::BTree => "BTreeMap",
            MapKind::Hash => "HashMap",
        }
    }
}

impl FromStr for MapKind {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<MapKind, Self::Err> {
        match name {
            "btree" => Ok(MapKind::BTree),
            "hash" => Ok(MapKind::Hash),
            _ => Err("expected btree or hash"),
        }
    }
}

/// A request to a member. The response is `()`, unless the variant names another.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// Inserts the records with these numbers.
    Insert(Range<u64>),
    /// Starts one writer for each random seed, which updates random records among the first `records`.
    StartWriters { random_seeds: Vec<u64>, records: u64 },
    /// Stops the writers, and waits for their writes in flight.
    StopWriters,
    /// Responds with the [`Progress`] since the previous such order.
    TakeProgress,
    /// Responds with the number of records, as a `u64`, from a linearizable read.
    CountRecords,
    /// Encodes the running state, and responds with an [`Encoding`].
    Encode,
}

/// What a member has done in some period.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) writes: u64,
    /// The number of attempts that have failed and were retried.
    pub(super) retries: u64,
    /// The highest latency of a write, including its retries.
    pub(super) slowest_write: Duration,
    /// The number of compactions that have started to replay commands.
    pub(super) compactions: u64,
}

impl Progress {
    pub(super) fn add(&mut self, other: Progress) {
        self.writes += other.writes;
        self.retries += other.retries;
        self.slowest_write = self.slowest_write.max(other.slowest_write);
        self.compactions += other.compactions;
    }
}

/// One plain CBOR encoding of the state, which is the least that a compaction can cost.
#[derive(Serialize, Deserialize)]
pub(super) struct Encoding {
    pub(super) bytes: u64,
    pub(super) duration: Duration,
}
