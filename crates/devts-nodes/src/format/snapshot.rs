//! The encoding of a `Kv`'s snapshot.
//!
//! The schema has only the map and a list of *extras*, each of which is a write and a number. The extras are,
//! in this order:
//!
//! | extra | write | number |
//! |---|---|---|
//! | the newest evicted tombstone, if any | a copy of any write of the map | the tombstone's timestamp |
//! | the newest released tombstone, if any | the same copy again | its timestamp, which is not greater |
//! | the origin of the countdowns, if any | a marker with the node's id | `-1 -` its wall time in ms |
//! | one countdown per entry with a TTL, by key | a marker with the source | `-1 -` the remaining ms |
//!
//! A *marker* is a tombstone for any key of the map. Its version has the timestamp 0 and no node, which no
//! real write has, and carries a payload in `boot`.
//!
//! The oldest data directories have other extras: the writes that the node had rejected for their timestamps,
//! each with its age in milliseconds.
//!
//! A snapshot can have millions of entries, so it is encoded straight from the rows of the map, and decoded
//! straight into rows.

use crate::kv::context::CausalContext;
use crate::kv::entry::Entry;
use crate::kv::map::deadlines::{DeadlineSource, RemainingTtl};
use crate::kv::map::rows::Rows;
use crate::kv::map::table::{Row, Slot};
use crate::kv::map::{KeyState, Write};
use crate::kv::snapshot::{Clocks, NodeSnapshot};
use crate::kv::version::{NO_NODE, Version};
use crate::limits::check_lengths;
use devts_store::__private::stamp::RawStamp;
use devts_store::Stamp;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::time::Duration;

/// The snapshot of a `Kv`, as it is sent to a joining node and stored on disk.
///
/// **This schema is frozen**, including all nested types and the names of their fields.
#[derive(Serialize, Deserialize)]
struct EncodedSnapshot<M, E> {
    map: Snapshot<M>,
    #[serde(rename = "refused")]
    extras: E,
}

#[derive(Serialize, Deserialize)]
struct Snapshot<M>(M);

/// Encodes like a [`KeyState`].
#[derive(Serialize)]
struct BorrowedState<'a> {
    entry: &'a Entry,
    seen: CausalContext,
}

/// Encodes like a [`Write`].
#[derive(Clone, Serialize)]
struct BorrowedWrite<'a> {
    key: &'a str,
    entry: Entry,
}

/// Encodes the items of an iterator as a list of length `len`.
struct List<I> {
    len: usize,
    items: I,
}

impl<I: Iterator<Item: Serialize> + Clone> Serialize for List<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len))?;
        self.items.clone().try_for_each(|item| list.serialize_element(&item))?;
        list.end()
    }
}

impl Serialize for NodeSnapshot {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = self.rows.sorted();
        let states = rows
            .iter()
            .map(|(key, slot)| (&**key, BorrowedState { entry: slot.entry(), seen: slot.context() }));
        let stamps = [self.newest_evicted, self.newest_released].into_iter().flatten();
        let evicted = Vec::from_iter(stamps.filter_map(|stamp| evicted_extra(stamp, &rows)));

        let with_ttl =
            rows.iter().filter(|(_, slot)| self.clocks.is_some() && slot.entry().lifetime().is_some());
        // Each marker repeats this key, so it should be short.
        let smallest = with_ttl.clone().min_by_key(|(key, slot)| key.len() + slot.entry().len());
        let marker_key = smallest.map_or("", |(key, _)| key);
        let clocks = smallest.and(self.clocks);
        let origin = clocks.map(|clocks| Marker { payload: clocks.node, time: clocks.wall });
        let countdowns = rows.iter().filter_map(|(_, slot)| {
            let RemainingTtl { time, source } = slot.countdown(clocks?.now)?;
            Some(Marker { payload: encode_source(source), time })
        });
        let len = evicted.len() + origin.iter().len() + with_ttl.count();
        let markers = origin.into_iter().chain(countdowns).map(|marker| marker.encode(marker_key));

        let map = Snapshot(List { len: rows.len(), items: states });
        EncodedSnapshot { map, extras: List { len, items: evicted.into_iter().chain(markers) } }
            .serialize(serializer)
    }
}

/// Returns the extra for the timestamp of a discarded tombstone, or `None` if the map is empty.
fn evicted_extra<'a>(stamp: Stamp, rows: &[&'a Row]) -> Option<(BorrowedWrite<'a>, i64)> {
    let (key, slot) = rows.iter().copied().min_by_key(|(_, slot)| slot.entry().len())?;
    Some((BorrowedWrite { key, entry: slot.entry().clone() }, i64::try_from(stamp.get()).unwrap_or(i64::MAX)))
}

#[derive(Deserialize)]
#[serde(from = "(String, KeyState)")]
struct DecodedRow(Row);

impl From<(String, KeyState)> for DecodedRow {
    fn from((key, state): (String, KeyState)) -> DecodedRow {
        DecodedRow((key.into(), Slot::new(state.entry, state.context)))
    }
}

#[derive(Deserialize)]
#[serde(from = "(Write, i64)")]
enum DecodedExtra {
    /// `None` if the marker is invalid.
    Marker(Option<Marker>),
    Other(Box<Write>, i64),
}

impl From<(Write, i64)> for DecodedExtra {
    fn from((write, number): (Write, i64)) -> DecodedExtra {
        match is_marker(&write) {
            true => DecodedExtra::Marker(Marker::decode(&write, number)),
            false => DecodedExtra::Other(Box::new(write), number),
        }
    }
}

impl<'de> Deserialize<'de> for NodeSnapshot {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NodeSnapshot, D::Error> {
        let EncodedSnapshot::<Vec<DecodedRow>, Vec<DecodedExtra>> { map, extras } =
            EncodedSnapshot::deserialize(deserializer)?;
        let mut rows: Vec<Row> = map.0.into_iter().map(|row| row.0).collect();
        let error = rows.iter().find_map(|(key, slot)| check_lengths(key, slot.entry().value.as_ref()).err());
        let clocks = set_countdowns(&mut rows, &extras);
        let mut snapshot = NodeSnapshot { error, ..NodeSnapshot::new(Rows::new(rows), None, clocks) };
        for extra in extras {
            // Rejected writes need not be told from the other extras. An age is lower than any real
            // timestamp, and applying the copy of a write again changes nothing.
            if let DecodedExtra::Other(write, number) = extra {
                let stamp = u64::try_from(number).ok().map(Stamp::from_raw);
                snapshot.newest_evicted = snapshot.newest_evicted.max(stamp);
                if snapshot.extra_writes.last() == Some(&*write) {
                    snapshot.newest_released = stamp;
                }
                snapshot.extra_writes.push(*write);
            }
        }
        Ok(snapshot)
    }
}

/// Gives the rows their remaining TTLs. Returns `None` if there are no markers, or if they do not match the
/// rows.
fn set_countdowns(rows: &mut [Row], extras: &[DecodedExtra]) -> Option<Clocks> {
    let mut markers = extras.iter().filter_map(|extra| match extra {
        DecodedExtra::Marker(marker) => Some(*marker),
        DecodedExtra::Other(..) => None,
    });
    let Marker { payload: node, time: wall } = markers.next()??;
    for (_, slot) in rows.iter_mut().filter(|(_, slot)| slot.entry().lifetime().is_some()) {
        let Marker { payload, time } = markers.next()??;
        slot.set_countdown(RemainingTtl { time, source: decode_source(payload) });
    }
    markers.next().is_none().then_some(Clocks { node, wall, now: Duration::ZERO })
}

/// The data that one marker carries.
#[derive(Clone, Copy)]
struct Marker {
    payload: u64,
    time: Duration,
}

impl Marker {
    fn encode(self, key: &str) -> (BorrowedWrite<'_>, i64) {
        let version = Version { stamp: Stamp::default(), node: NO_NODE, boot: self.payload };
        let entry = Entry { version, value: None, saw: CausalContext::default() };
        let millis = i64::try_from(self.time.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX);
        (BorrowedWrite { key, entry }, -1 - millis)
    }

    fn decode(write: &Write, number: i64) -> Option<Marker> {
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
