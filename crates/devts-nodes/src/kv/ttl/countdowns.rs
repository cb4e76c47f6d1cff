//! The remaining TTLs that travel with a snapshot, and their encoding.
//!
//! The schema of a snapshot is frozen, so they are carried as *markers* in its list of extra writes. A marker
//! is an expiry tombstone with the lowest timestamp for a key that the snapshot contains, paired with a
//! negative number. A node that does not know markers applies the write, which loses silently, and ignores
//! the number.
//!
//! | marker | `Version::boot` | number |
//! |---|---|---|
//! | the first | the id of the node that took the snapshot | `-1 -` its wall time in ms |
//! | then one for each entry with a TTL, in key order | 0 if measured, 1 if estimated, 2 if assumed | `-1 -` the remaining ms |

use crate::clock::Stamp;
use crate::kv::entry::{Entry, Saw, Version};
use crate::kv::map::deadlines::Source;
use crate::kv::map::{Snapshot, Write};
use std::time::Duration;

/// The remaining TTL of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Countdown {
    pub(crate) key: String,
    pub(crate) version: Version,
    pub(crate) source: Source,
    pub(crate) remaining: Duration,
}

/// The countdowns of one snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Countdowns {
    /// The id of the node that took the snapshot.
    pub(crate) node: u64,
    /// That node's wall-clock time when it took the snapshot.
    pub(crate) wall: Duration,
    pub(crate) entries: Vec<Countdown>,
}

/// Returns whether this write is a marker. No real write has such a version (see
/// [`Entry::expiry_tombstone`]).
pub(crate) fn is_marker(write: &Write) -> bool {
    write.entry.version.is_derived() && write.entry.version.stamp == Stamp::default()
}

/// Returns the markers for a snapshot that `node` takes at wall-clock time `wall`, or none if no entry has a
/// TTL.
pub(crate) fn encode(
    map: &Snapshot,
    node: u64,
    wall: Duration,
    countdown: impl Fn(&str, &Entry) -> (Source, Duration),
) -> Vec<(Write, i64)> {
    // Use the smallest entry as the carrier: each marker repeats its key, and a node that applies a marker
    // hashes its value.
    let smallest = with_ttl(map).min_by_key(|(key, entry)| key.len() + entry.len());
    let Some((carrier, _)) = smallest else { return Vec::new() };
    let marker = |(boot, time): (u64, Duration)| {
        let version = Version { stamp: Stamp::default(), node: 0, boot };
        let entry = Entry { version, value: None, saw: Saw::default() };
        let millis = i64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX);
        (Write { key: carrier.to_owned(), entry }, -1 - millis)
    };
    let countdowns = with_ttl(map).map(|(key, entry)| {
        let (source, remaining) = countdown(key, entry);
        let flag = match source {
            Source::Measured => 0,
            Source::Estimated => 1,
            Source::Assumed => 2,
        };
        (flag, remaining)
    });
    [(node, wall)].into_iter().chain(countdowns).map(marker).collect()
}

/// Decodes the markers among the extra writes of a snapshot. Returns `None` if there are no markers, or if
/// they do not match the snapshot.
pub(crate) fn decode(map: &Snapshot, extra: &[(Write, i64)]) -> Option<Countdowns> {
    let markers = extra.iter().filter(|(write, _)| is_marker(write));
    let mut markers = markers.map(|(write, number)| {
        let millis = u64::try_from(-1 - number).ok()?;
        Some((write.entry.version.boot, Duration::from_millis(millis)))
    });
    let (node, wall) = markers.next()??;
    let entries = with_ttl(map).map(|(key, entry)| {
        let (flag, remaining) = markers.next()??;
        let source = match flag {
            0 => Source::Measured,
            1 => Source::Estimated,
            _ => Source::Assumed,
        };
        Some(Countdown { key: key.to_owned(), version: entry.version, source, remaining })
    });
    let entries = entries.collect::<Option<_>>()?;
    markers.next().is_none().then_some(Countdowns { node, wall, entries })
}

fn with_ttl(map: &Snapshot) -> impl Iterator<Item = (&str, &Entry)> {
    map.writes().filter(|(_, entry)| entry.lifetime().is_some())
}
