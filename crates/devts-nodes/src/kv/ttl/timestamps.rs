//! Derives the deadlines of a whole map from its timestamps, after a member has vouched for them.
//!
//! A restarted node has only estimated deadlines, and querying each of them costs almost as much as a
//! snapshot. But the timestamp of a write gives its deadline, unless the writer's clock was wrong or the
//! write was delayed. A member that kept running knows for which entries that is the case, and lists only
//! those.

use crate::kv::entry::Entry;
use crate::kv::map::deadlines::{Deadline, DeadlineSource};
use crate::kv::node::Kv;
use devts::{Cluster, Context, Event, NodeId};
use devts_store::__private::hash::hash_bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The number of keys that one request covers, and that one turn processes.
const PAGE: usize = 2048;
/// The responder scans at most this many keys. It can have more than the requester in the same range.
const MAX_SCAN: usize = 4 * PAGE;
/// Two deadlines agree if they differ by at most a thousandth of the TTL, within these bounds. The timestamp
/// of an update is rounded up to whole seconds.
const MIN_TOLERANCE: Duration = Duration::from_secs(2);
const MAX_TOLERANCE: Duration = Duration::from_secs(10);

/// Queries which entries in a range of keys have a deadline that does not agree with their timestamp.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("kv.deviating", codec = "cbor", reply = DeviatingTtls)]
pub(crate) struct DeviatingTtlsRequest {
    /// The key before the range, or `None` for the first page.
    after: Option<String>,
    last: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DeviatingTtls {
    /// The responder's wall clock, by which it has read the timestamps.
    wall: Duration,
    /// The hashes of those keys, or `None` if the range has too many entries.
    keys: Option<BTreeSet<u64>>,
}

/// A reading of the responder's wall clock, and the time of this node's monotonic clock when it arrived.
#[derive(Clone, Copy)]
struct Reference {
    wall: Duration,
    now: Duration,
}

impl Reference {
    /// Returns the deadline that the timestamp of an entry gives, or `None` if the entry has no TTL.
    fn deadline(self, entry: &Entry) -> Option<Duration> {
        let remaining = entry.ttl_start().saturating_add(entry.lifetime()?).saturating_sub(self.wall);
        Some(self.now.saturating_add(remaining))
    }

    /// Returns whether `deadline` agrees with the timestamp of its entry. All past deadlines agree.
    fn agrees(self, entry: &Entry, deadline: Deadline) -> bool {
        let tolerance = (entry.lifetime().unwrap_or_default() / 1000).clamp(MIN_TOLERANCE, MAX_TOLERANCE);
        self.deadline(entry).is_some_and(|at| at.abs_diff(deadline.at().max(self.now)) <= tolerance)
    }
}

impl Kv {
    pub(crate) fn deviating_ttls(&self, range: &DeviatingTtlsRequest, cluster: &Cluster) -> DeviatingTtls {
        let reference = Reference { wall: cluster.wall(), now: cluster.now() };
        // An estimate that has not been compared with those of other members rests on one wall clock.
        let deviates = |(key, entry): &(&str, &Entry)| {
            entry.lifetime().is_some()
                && !self
                    .map
                    .deadline(key, entry.version)
                    .is_some_and(|deadline| deadline.is_armed && reference.agrees(entry, deadline))
        };
        let mut entries = self.entries_in(range);
        let scanned = entries.by_ref().take(MAX_SCAN);
        let keys = scanned.filter(deviates).map(|(key, _)| hash_bytes(key.as_bytes())).collect();
        DeviatingTtls { wall: reference.wall, keys: entries.next().is_none().then_some(keys) }
    }

    fn entries_in<'a>(
        &'a self,
        range: &'a DeviatingTtlsRequest,
    ) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        self.map.entries_after("", range.after.as_deref()).take_while(|(key, _)| *key <= range.last.as_str())
    }

    /// Sets the deadlines for which `peer` vouches, page by page from the key after `after`. Calls `then` at
    /// the end of the map, or when the peer cannot help.
    pub(super) fn check_timestamps(
        &mut self,
        peer: NodeId,
        after: Option<String>,
        cx: &mut Context<Self>,
        then: impl FnOnce(&mut Kv, &mut Context<Kv>) + Send + 'static,
    ) {
        let last =
            self.map.entries_after("", after.as_deref()).take(PAGE).last().map(|(key, _)| key.to_owned());
        let Some(last) = last else { return then(self, cx) };
        let range = DeviatingTtlsRequest { after, last };
        cx.then(query((**cx).clone(), peer, range.clone()), move |kv, cx, response| {
            let Some((reference, deviating)) = response else { return then(kv, cx) };
            if let Some(deviating) = deviating {
                kv.adopt_timestamps(&range, reference, &deviating);
            }
            kv.check_timestamps(peer, Some(range.last), cx, then);
        });
    }

    fn adopt_timestamps(
        &mut self,
        range: &DeviatingTtlsRequest,
        reference: Reference,
        deviating: &BTreeSet<u64>,
    ) {
        let adopted = self.entries_in(range).filter_map(|(key, entry)| {
            let estimate = self.map.deadline(key, entry.version)?;
            // The peer says nothing about an entry that it has not received, so a stored countdown must agree
            // too.
            let is_plausible = match estimate.source {
                DeadlineSource::Measured => false,
                DeadlineSource::Estimated => reference.agrees(entry, estimate),
                DeadlineSource::Assumed => true,
            };
            let at = reference.deadline(entry)?;
            (is_plausible && !deviating.contains(&hash_bytes(key.as_bytes())))
                .then(|| (key.to_owned(), entry.version, at))
        });
        for (key, version, at) in adopted.collect::<Vec<_>>() {
            self.map.offer_deadline(&key, version, Deadline::new(DeadlineSource::Measured, at));
        }
    }
}

/// Returns `None` if the peer does not respond, or if one of the two wall clocks is wrong.
async fn query(
    cluster: Cluster,
    peer: NodeId,
    range: DeviatingTtlsRequest,
) -> Option<(Reference, Option<BTreeSet<u64>>)> {
    let sent = cluster.wall();
    let DeviatingTtls { wall, keys } = cluster.request(peer, range).await.ok()?;
    let received = cluster.wall();
    let plausible = sent.saturating_sub(MIN_TOLERANCE)..=received + MIN_TOLERANCE;
    plausible.contains(&wall).then(|| (Reference { wall, now: cluster.now() }, keys))
}
