//! The encoding of a `Kv`'s snapshot.
//!
//! The schema has only the map and a list of *extras*, each of which is a write and a number. The extras are,
//! in this order:
//!
//! | extra | write | number |
//! |---|---|---|
//! | the newest evicted tombstone, if any | a copy of any write of the map | the tombstone's timestamp |
//! | the origin of the countdowns, if any | a marker with the node's id | `-1 -` its wall time in ms |
//! | one countdown per entry with a TTL, by key | a marker with the source | `-1 -` the remaining ms |
//!
//! A *marker* is a tombstone for any key of the map. Its version has the timestamp 0 and no node, which no
//! real write has, and carries a payload in `boot`.
//!
//! The oldest data directories have other extras: the writes that the node had rejected for their timestamps,
//! each with its age in milliseconds.

use crate::clock::Stamp;
use crate::kv::context::CausalContext;
use crate::kv::entry::Entry;
use crate::kv::map::deadlines::{DeadlineSource, RemainingTtl};
use crate::kv::map::{Snapshot, Write};
use crate::kv::snapshot::{Countdown, Countdowns, NodeSnapshot};
use crate::kv::version::{NO_NODE, Version};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The snapshot of a `Kv`, as it is sent to a joining node and stored on disk.
///
/// **This schema is frozen**, including all nested types and the names of their fields.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EncodedSnapshot {
    map: Snapshot,
    #[serde(rename = "refused")]
    extras: Vec<Extra>,
}

type Extra = (Write, i64);

impl EncodedSnapshot {
    /// Encodes a map, and the timestamp of the newest tombstone that was evicted from it.
    pub(crate) fn new(map: Snapshot, newest_evicted: Option<Stamp>) -> EncodedSnapshot {
        let shortest = map.writes().min_by_key(|(_, entry)| entry.len());
        let extra = newest_evicted.zip(shortest).map(|(stamp, (key, entry))| {
            let write = Write { key: key.to_owned(), entry: entry.clone() };
            (write, i64::try_from(stamp.get()).unwrap_or(i64::MAX))
        });
        EncodedSnapshot { extras: extra.into_iter().collect(), map }
    }

    /// Adds the remaining TTL of each entry that has one, as `node` sees it at wall-clock time `wall`.
    pub(crate) fn add_countdowns(
        &mut self,
        node: u64,
        wall: Duration,
        remaining_ttl: impl Fn(&str, &Entry) -> RemainingTtl,
    ) {
        // Each marker repeats this key, so it should be short.
        let smallest = with_ttl(&self.map).min_by_key(|(key, entry)| key.len() + entry.len());
        let Some((marker_key, _)) = smallest else { return };
        self.extras.push(Marker { payload: node, time: wall }.encode(marker_key));
        self.extras.extend(with_ttl(&self.map).map(|(key, entry)| {
            let RemainingTtl { time, source } = remaining_ttl(key, entry);
            Marker { payload: encode_source(source), time }.encode(marker_key)
        }));
    }

    pub(crate) fn decode(self) -> NodeSnapshot {
        let countdowns = self.countdowns();
        let mut newest_evicted = None;
        let mut extra_writes = Vec::new();
        for (write, number) in self.extras.into_iter().filter(|(write, _)| !is_marker(write)) {
            // The two kinds of extras that remain need not be told apart. An age is lower than any real
            // timestamp, and applying the copy of a write again changes nothing.
            newest_evicted = newest_evicted.max(u64::try_from(number).ok().map(Stamp::from_raw));
            extra_writes.push(write);
        }
        NodeSnapshot { map: self.map, newest_evicted, countdowns, extra_writes }
    }

    /// Returns `None` if there are no markers, or if they do not match the map.
    fn countdowns(&self) -> Option<Countdowns> {
        let mut markers = self.extras.iter().filter(|(write, _)| is_marker(write)).map(Marker::decode);
        let Marker { payload: node, time: wall } = markers.next()??;
        let entries = with_ttl(&self.map).map(|(key, entry)| {
            let Marker { payload, time } = markers.next()??;
            let remaining = RemainingTtl { time, source: decode_source(payload) };
            Some(Countdown { key: key.to_owned(), version: entry.version, remaining })
        });
        let entries = entries.collect::<Option<_>>()?;
        markers.next().is_none().then_some(Countdowns { node, wall, entries })
    }
}

/// The data that one marker carries.
struct Marker {
    payload: u64,
    time: Duration,
}

impl Marker {
    fn encode(self, key: &str) -> Extra {
        let version = Version { stamp: Stamp::default(), node: NO_NODE, boot: self.payload };
        let entry = Entry { version, value: None, saw: CausalContext::default() };
        let millis = i64::try_from(self.time.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX);
        (Write { key: key.to_owned(), entry }, -1 - millis)
    }

    fn decode((write, number): &Extra) -> Option<Marker> {
        let millis = u64::try_from(-1 - number).ok()?;
        Some(Marker { payload: write.entry.version.boot, time: Duration::from_millis(millis) })
    }
}

fn is_marker(write: &Write) -> bool {
    write.entry.version.node == NO_NODE && write.entry.version.stamp == Stamp::default()
}

fn encode_source(source: DeadlineSource) -> u64 {
    match source {
        DeadlineSource::Measured => 0,
        DeadlineSource::Estimated => 1,
        DeadlineSource::Assumed => 2,
    }
}

fn decode_source(payload: u64) -> DeadlineSource {
    match payload {
        0 => DeadlineSource::Measured,
        1 => DeadlineSource::Estimated,
        _ => DeadlineSource::Assumed,
    }
}

fn with_ttl(map: &Snapshot) -> impl Iterator<Item = (&str, &Entry)> {
    map.writes().filter(|(_, entry)| entry.lifetime().is_some())
}
