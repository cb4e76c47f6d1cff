//! Decides whether a missing session may be alive on the other side of a partition.
//!
//! Loading such a session fails, so that its cookie is kept. A node cannot tell a partition from a power loss
//! of the others, and a login loads the session from the cookie too. So the failure is limited to the ids
//! that are in doubt, and to the first minutes.

use super::keys::{HASHED_PREFIX, Keys, has_checksum};
use super::lookup::{Lookup, look_up};
use super::pauses::has_just_resumed;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use devts::Cluster;
use devts::remote::{KnownNode, NodeState};
use devts::toolkit::extension;
use devts::why::Cause;
use devts_store::__private::sync::lock;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use tower_sessions_core::session::Id;

/// How long a failed replica is assumed to be serving requests on the other side of a partition.
const PARTITION_TIMEOUT: Duration = Duration::from_mins(10);
/// How many keys one turn of a scan looks at.
const KEYS_PER_TURN: usize = 1000;

/// While the node is cut off, the keys of the sessions that had already expired when it noticed. They have
/// expired on the other side too. The map's bound on expiry tombstones bounds the set.
#[derive(Default)]
struct ExpiredBefore(Mutex<Option<BTreeSet<String>>>);

/// Returns whether replicas that this node does not hear could have created or renewed the session.
pub(super) async fn may_exist_elsewhere(kv: &KvHandle, id: Id) -> Result<bool, KvError> {
    Ok(match kv.inspect(move |map, node| look_up(map, &Keys::of(&id), node)).await? {
        // The id of an empty session is signed instead. A login page issues such ids, and stores nothing.
        Lookup::Unknown => has_checksum(&id),
        Lookup::Expired => !has_expired_before(kv.node(), id),
        Lookup::LoggedOut | Lookup::HalfDeleted | Lookup::Live(_) => false,
    })
}

fn has_expired_before(node: &Cluster, id: Id) -> bool {
    let key = Keys::of(&id).hashed;
    lock(&extension::<ExpiredBefore>(node).0).as_ref().is_some_and(|keys| keys.contains(&key))
}

/// Records the expired sessions when the node becomes cut off, and forgets them afterwards.
pub(super) async fn track_expired(kv: &KvHandle) -> Result<(), KvError> {
    let expired = extension::<ExpiredBefore>(kv.node());
    if !is_half_silent(kv.node()).await {
        *lock(&expired.0) = None;
    } else if lock(&expired.0).is_none() {
        let keys = expired_keys(kv).await?;
        *lock(&expired.0) = Some(keys);
    }
    Ok(())
}

async fn expired_keys(kv: &KvHandle) -> Result<BTreeSet<String>, KvError> {
    let mut keys = BTreeSet::new();
    let mut after: Option<String> = None;
    loop {
        let page = kv.node().with(move |kv, _| {
            let page: Vec<_> =
                kv.store().entries_after(HASHED_PREFIX, after.as_deref()).take(KEYS_PER_TURN).collect();
            let expired = page.iter().filter(|(_, entry)| entry.value.is_none() && !entry.is_delete());
            let expired: Vec<String> = expired.map(|&(key, _)| key.to_owned()).collect();
            page.last().map(|&(last, _)| (expired, last.to_owned()))
        });
        let Some((expired, last)) = page.await? else { return Ok(keys) };
        keys.extend(expired);
        after = Some(last);
    }
}

/// Returns whether at least half of the replicas have recently stopped responding.
pub(super) async fn is_half_silent(node: &Cluster) -> bool {
    let Some(replicas) = replicas(node).await else { return false };
    count_silent(node, &replicas, Some(PARTITION_TIMEOUT)).await >= count_reachable(&replicas)
}

/// Returns whether another replica may have completed a write that this node does not have.
pub(super) async fn may_be_missing_writes(node: &Cluster) -> bool {
    // A node that reconnects goes from cut off to behind, so this order sees one of the two.
    has_just_resumed(node) || has_silent_replica(node).await || node.is_catching_up()
}

/// A replica that has been silent for long counts only until another one has replaced it.
async fn has_silent_replica(node: &Cluster) -> bool {
    let Some(replicas) = replicas(node).await else { return false };
    let is_complete = count_reachable(&replicas) >= node.expected();
    count_silent(node, &replicas, is_complete.then_some(PARTITION_TIMEOUT)).await > 0
}

/// Returns the known replicas, including this node, or `None` if it is stopping.
async fn replicas(node: &Cluster) -> Option<Vec<KnownNode>> {
    let mut known = node.nodes_of(node.id()).await.ok()?;
    known.retain(|known| known.kind == node.kind());
    Some(known)
}

fn count_reachable(replicas: &[KnownNode]) -> usize {
    replicas.iter().filter(|replica| replica.state == NodeState::Member).count()
}

/// Counts the replicas that have stopped responding, but may still be serving requests. `within` leaves out
/// those that have been down for longer.
async fn count_silent(node: &Cluster, replicas: &[KnownNode], within: Option<Duration>) -> usize {
    let mut silent = 0;
    for replica in replicas {
        let is_within = |time: Duration| replica.gone_for.is_some_and(|seconds| seconds < time.as_secs_f64());
        match replica.state {
            NodeState::Suspected => silent += 1,
            NodeState::Down if within.is_none_or(is_within) => {
                // A process that has exited creates no sessions.
                let has_exited = node.why(replica.id).await.is_ok_and(|why| why.cause == Some(Cause::Closed));
                silent += usize::from(!has_exited);
            }
            _ => {}
        }
    }
    silent
}
