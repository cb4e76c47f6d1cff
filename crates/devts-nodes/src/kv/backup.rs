//! The requests that copy the entries of a `Kv` into a backup, and back.

use super::error::KvError;
use super::handle::KvHandle;
use super::map::KvMap;
use super::map::rows::KEYS_PER_STEP;
use super::node::Kv;
use super::operation::Operation;
use crate::limits::{KEY_MAX, Limits, WriteError};
use bytes::Bytes;
use devts::handlers::Reply;
use devts::{Context, Event};
use devts_store::__private::remote::PAGE_BYTES;
use devts_store::Stamp;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The maximum number of entries in one [`Import`]. Each takes a turn.
const IMPORT_ENTRIES: usize = 1000;
/// The maximum number of keys in one [`Prune`].
const PRUNED_KEYS: usize = PAGE_BYTES / KEY_MAX;

/// An entry in a backup. The section of a `Kv` is a list of these in postcard, so this schema is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedEntry {
    pub(crate) key: String,
    value: Bytes,
    /// The wall-clock time in milliseconds at which the entry expires. A TTL keeps running while the entry is
    /// in a backup, so that a restore does not revive expired keys.
    expires_at: Option<u64>,
}

impl SavedEntry {
    fn len(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }

    pub(crate) fn has_expired(&self, wall: Duration) -> bool {
        self.ttl(wall) == Some(Duration::ZERO)
    }

    fn ttl(&self, wall: Duration) -> Option<Duration> {
        Some(Duration::from_millis(self.expires_at?).saturating_sub(wall))
    }
}

/// Requests the entries that follow a key. The response is empty at the end of the map.
///
/// Reserved keys are left out. The sessions are among them, because a restore would undo their logouts.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.export", codec = "cbor", reply = Vec<SavedEntry>)]
pub(crate) struct Export {
    pub(crate) after: Option<String>,
}

impl Export {
    pub(crate) fn respond(self, kv: &Kv, reply: Reply<Vec<SavedEntry>>, cx: &Context<Kv>) {
        let map = kv.store();
        let wall = cx.wall();
        let mut last = None;
        let visited = map.unreserved_after("", self.after.as_deref()).take(KEYS_PER_STEP);
        let entries = visited.inspect(|(key, _)| last = Some(*key)).filter_map(|(key, entry)| {
            let value = entry.value.clone()?;
            let remaining = map.remaining_ttl(key, cx);
            let expires_at = remaining.map(|remaining| Stamp::at(wall.saturating_add(remaining)).millis());
            Some(SavedEntry { key: key.to_owned(), value, expires_at })
        });
        let page = take_page(entries);
        match last.filter(|_| page.is_empty()) {
            // There were only tombstones, and an empty page would end the backup.
            Some(last) => {
                let rest = Export { after: Some(last.to_owned()) };
                cx.then(async {}, move |kv, cx, ()| rest.respond(kv, reply, cx));
            }
            None => reply.send(page),
        }
    }
}

/// Takes entries until they fill a page.
fn take_page(mut entries: impl Iterator<Item = SavedEntry>) -> Vec<SavedEntry> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes < PAGE_BYTES
        && let Some(entry) = entries.next()
    {
        bytes += entry.len();
        page.push(entry);
    }
    page
}

/// Writes entries from a backup. The response follows once every member has them.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("kv.import", codec = "cbor", reply = Imported)]
pub(crate) struct Import {
    entries: Vec<SavedEntry>,
    /// Whether to overwrite the keys that have a value or a tombstone, unless they were revoked.
    overwrite: bool,
    /// Has entries that are only checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trial: Option<Trial>,
}

/// Makes an [`Import`] fail if these entries would exceed the limits of the map.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Trial {
    entries: Vec<SavedEntry>,
    /// The result of the previous trial of the same restore.
    earlier: Growth,
}

/// What the entries of a backup would add to the usage of a map.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Growth {
    keys: isize,
    bytes: isize,
}

impl Growth {
    /// Returns the growth after further writes, or fails if they would exceed the limits of the map.
    fn after<'a>(
        self,
        writes: impl Iterator<Item = (&'a str, Option<&'a Bytes>)>,
        map: &KvMap,
    ) -> Result<Growth, WriteError> {
        let present = map.usage();
        let mut usage = Limits {
            entries: present.entries.saturating_add_signed(self.keys),
            bytes: present.bytes.saturating_add_signed(self.bytes),
        };
        for write in writes {
            usage = map.usage_after(usage, [write])?;
        }
        Ok(Growth {
            keys: usage.entries.wrapping_sub(present.entries).cast_signed(),
            bytes: usage.bytes.wrapping_sub(present.bytes).cast_signed(),
        })
    }
}

impl Trial {
    fn run(self, map: &KvMap, overwrite: bool, wall: Duration) -> Result<Growth, WriteError> {
        let (entries, _) = select(self.entries, map, overwrite, wall);
        self.earlier.after(entries.iter().map(|entry| (entry.key.as_str(), Some(&entry.value))), map)
    }
}

/// Returns the entries that must be written to the map.
fn select(
    mut entries: Vec<SavedEntry>,
    map: &KvMap,
    overwrite: bool,
    wall: Duration,
) -> (Vec<SavedEntry>, Imported) {
    let total = entries.len();
    entries.retain(|entry| !entry.has_expired(wall));
    let unexpired = entries.len();
    entries.retain(|entry| map.accepts_restore(&entry.key, overwrite));
    let imported = Imported {
        expired: (total - unexpired) as u64,
        kept: (unexpired - entries.len()) as u64,
        ..Imported::default()
    };
    (entries, imported)
}

/// The number of entries with each outcome.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Imported {
    pub(crate) written: u64,
    pub(crate) expired: u64,
    pub(crate) kept: u64,
    pub(crate) deleted: u64,
    /// The result of a trial, including that of the earlier ones.
    pub(crate) growth: Option<Growth>,
}

impl Import {
    /// Takes the entries for the next request. Returns `None` if there are none left.
    pub(crate) fn next(entries: &mut impl Iterator<Item = SavedEntry>, overwrite: bool) -> Option<Import> {
        let entries = take_page(entries.take(IMPORT_ENTRIES));
        (!entries.is_empty()).then_some(Import { entries, overwrite, trial: None })
    }

    /// Returns a request that writes nothing, and fails if this one would after the `earlier` ones.
    pub(crate) fn into_trial(self, earlier: Growth) -> Import {
        let trial = Some(Trial { entries: self.entries, earlier });
        Import { entries: Vec::new(), overwrite: self.overwrite, trial }
    }

    /// Selects the entries to write from the current map, and returns the future that writes them.
    pub(crate) fn run(
        self,
        map: &KvMap,
        kv: KvHandle,
    ) -> impl Future<Output = Result<Imported, KvError>> + use<> {
        let Import { entries, overwrite, trial } = self;
        let wall = kv.node().wall();
        let growth = trial.map(|trial| trial.run(map, overwrite, wall)).transpose();
        let (entries, imported) = select(entries, map, overwrite, wall);
        async move {
            let growth = growth?;
            let selected = entries.len() as u64;
            let restore = |entry: SavedEntry| {
                let ttl = entry.ttl(wall);
                Operation::Restore { key: entry.key, value: entry.value, ttl, overwrites: overwrite }
            };
            // A backup of 0.1.6 has sessions.
            let written =
                write_all(&kv.with_reserved_keys(), entries.into_iter().map(restore).collect()).await?;
            Ok(Imported { written, kept: imported.kept + selected - written, growth, ..imported })
        }
    }
}

/// Deletes keys that a backup does not have. The response follows once they are gone on every member.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("kv.prune", codec = "cbor", reply = Imported)]
pub(crate) struct Prune {
    keys: Vec<String>,
    /// Makes the request a trial, which deletes nothing. It is the result of the previous trial.
    pub(crate) trial: Option<Growth>,
}

impl Prune {
    /// Returns at least one request. A replica of 0.1.6, whose imports would undo revocations, refuses it.
    pub(crate) fn batches(keys: &[String]) -> impl Iterator<Item = Prune> {
        let batches = keys.chunks(PRUNED_KEYS).chain(keys.is_empty().then_some(keys));
        batches.map(|keys| Prune { keys: keys.to_vec(), trial: None })
    }

    pub(crate) fn run(
        self,
        map: &KvMap,
        kv: KvHandle,
    ) -> impl Future<Output = Result<Imported, KvError>> + use<> {
        let Prune { keys, trial } = self;
        let growth = trial.map(|earlier| earlier.after(keys.iter().map(|key| (key.as_str(), None)), map));
        async move {
            if let Some(growth) = growth {
                return Ok(Imported { growth: Some(growth?), ..Imported::default() });
            }
            let deleted =
                write_all(&kv, keys.into_iter().map(|key| Operation::Delete { key }).collect()).await?;
            Ok(Imported { deleted, ..Imported::default() })
        }
    }
}

/// Performs the operations on every member, and returns how many have had an effect.
async fn write_all(kv: &KvHandle, mut operations: Vec<Operation>) -> Result<u64, KvError> {
    let write = |operation| kv.write(operation, u64::from);
    let Some(last) = operations.pop() else { return Ok(0) };
    // Concurrent writes share their fsyncs.
    let effects: u64 = try_join_all(operations.into_iter().map(write)).await?.into_iter().sum();
    // The events of one node arrive in order, so the last write confirms the earlier ones.
    Ok(effects + write(last).everywhere().await?)
}

#[cfg(test)]
mod tests {
    use super::SavedEntry;

    /// All future releases must be able to read these bytes.
    #[test]
    fn entries_in_a_backup_stay_readable() {
        let entry = |key: &str, expires_at| SavedEntry { key: key.into(), value: "v".into(), expires_at };
        let read = postcard::from_bytes::<Vec<SavedEntry>>(b"\x02\x01a\x01v\0\x01b\x01v\x01\x09");
        assert_eq!(read, Ok(vec![entry("a", None), entry("b", Some(9))]));
    }
}
