//! Checks estimated deadlines against those of other members, before this node acts on them.
//!
//! A node can only estimate the deadlines of entries from its own disk, or from a snapshot without
//! countdowns. A member that kept running has measured them, so its deadlines replace the estimates.

use crate::kv::map::deadlines::{Deadline, DeadlineSource, RemainingTtl};
use crate::kv::map::rows::KEYS_PER_STEP;
use crate::kv::name::replica_kind;
use crate::kv::node::Kv;
use crate::kv::version::Version;
use devts::{Cluster, Context, Event, Member, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The approximate size of one request, far below the default message limit.
const REQUEST_BYTES: usize = 32 << 10;
/// An upper bound for the size of one entry in a request, without its key.
const ENTRY_BYTES: usize = 64;
/// Up to this many entries are queried one by one, without checking their `timestamps` first.
const FEW_ENTRIES: usize = 100;
/// The maximum number of members to query. The longest-running ones are preferred.
const MAX_PEERS: usize = 16;
/// How long a node that has joined waits for the expected replicas. After a crash of all nodes, the first one
/// to start would otherwise delete entries by its own wall clock alone.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Queries the remaining TTL of these entries. The response has `None` for an entry without a known deadline.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.remaining", codec = "cbor", reply = Vec<Option<RemainingTtl>>)]
pub(crate) struct RemainingTtlsRequest {
    entries: Vec<(String, Version)>,
}

impl Kv {
    pub(crate) fn remaining_ttls(
        &self,
        request: &RemainingTtlsRequest,
        now: Duration,
    ) -> Vec<Option<RemainingTtl>> {
        let remaining =
            |(key, version): &(String, Version)| Some(self.map.deadline(key, *version)?.remaining(now));
        request.entries.iter().map(remaining).collect()
    }

    /// Starts checking the unarmed deadlines with other members, unless a check is already running.
    pub(crate) fn check_estimates(&mut self, cx: &mut Context<Self>) {
        if self.expiry.is_checking || self.map.unarmed().next().is_none() {
            return;
        }
        let peers = peers(cx);
        let has_all_peers = peers.len() >= cx.expected().saturating_sub(1).min(MAX_PEERS);
        if !has_all_peers && cx.now() < self.expiry.joined_at + PEER_TIMEOUT {
            return;
        }
        let has_many = self.map.unarmed().nth(FEW_ENTRIES).is_some();
        match peers.front().copied().filter(|_| has_many) {
            Some(peer) => {
                self.expiry.is_checking = true;
                self.check_timestamps(peer, None, cx, move |kv, cx| kv.check_next_batch(peers, cx));
            }
            None => self.check_next_batch(peers, cx),
        }
    }

    fn check_next_batch(&mut self, peers: VecDeque<NodeId>, cx: &mut Context<Self>) {
        if peers.is_empty() {
            let unarmed: Vec<_> = self.map.unarmed().take(KEYS_PER_STEP).collect();
            unarmed.iter().for_each(|(key, version)| self.map.arm_deadline(key, *version, &[]));
        }
        let mut bytes = 0;
        let fits = |(key, _): &(String, Version)| {
            bytes += key.len() + ENTRY_BYTES;
            bytes <= REQUEST_BYTES
        };
        let entries: Vec<_> = self.map.unarmed().take_while(fits).collect();
        self.expiry.is_checking = !entries.is_empty();
        if entries.is_empty() {
            return;
        }
        let responses = query_peers((**cx).clone(), peers, entries.clone());
        cx.then(responses, move |kv, cx, (peers, found)| {
            let mut estimates: BTreeMap<String, Vec<Deadline>> = BTreeMap::new();
            for (key, version, deadline) in found {
                // The entry may have been overwritten meanwhile, and its new deadline must stay.
                if kv.map.deadline(&key, version).is_none() {
                    continue;
                }
                match deadline.source {
                    DeadlineSource::Measured => kv.map.offer_deadline(&key, version, deadline),
                    _ => estimates.entry(key).or_default().push(deadline),
                }
            }
            for (key, version) in &entries {
                kv.map.arm_deadline(key, *version, &estimates.remove(key).unwrap_or_default());
            }
            kv.check_next_batch(peers, cx);
        });
    }
}

/// Returns the other replicas of this map that are ready, longest-running first.
fn peers(cluster: &Cluster) -> VecDeque<NodeId> {
    let view = cluster.view();
    let is_peer =
        |member: &&Member| member.kind == replica_kind(cluster) && member.ready && member.id != cluster.id();
    let mut peers: Vec<&Member> = view.iter().filter(is_peer).collect();
    peers.sort_by_key(|member| member.boot);
    peers.iter().take(MAX_PEERS).map(|member| member.id).collect()
}

/// Queries the peers one at a time until every entry has a measured deadline.
///
/// Returns the deadlines that were found, and the peers that have not failed. Later batches use only those
/// peers, so an unresponsive peer costs a single timeout.
async fn query_peers(
    cluster: Cluster,
    mut peers: VecDeque<NodeId>,
    mut entries: Vec<(String, Version)>,
) -> (VecDeque<NodeId>, Vec<(String, Version, Deadline)>) {
    let mut found = Vec::new();
    for peer in peers.clone() {
        let Ok(responses) = cluster.request(peer, RemainingTtlsRequest { entries: entries.clone() }).await
        else {
            peers.retain(|other| *other != peer);
            continue;
        };
        let now = cluster.now();
        let mut responses = responses.into_iter();
        entries.retain(|(key, version)| {
            let Some(RemainingTtl { time, source }) = responses.next().flatten() else { return true };
            found.push((key.clone(), *version, Deadline::new(source, now.saturating_add(time))));
            source != DeadlineSource::Measured
        });
        if entries.is_empty() {
            break;
        }
    }
    (peers, found)
}
