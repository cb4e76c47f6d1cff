//! Confirms an entry by its key and version instead of its event, for a call that has no event to wait for.

use super::name::replica_kind;
use super::version::Version;
use devts::__private::health::until_unready;
use devts::errors::RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped, TooLarge};
use devts::toolkit::Backoff;
use devts::{Cluster, Event, Member, NodeId};
use futures_util::future::{Either, join_all, select};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

/// How long other members have to confirm a write. An unreachable member is declared failed within 4 s, and
/// is no longer waited for after that.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));

/// Identifies a write of one key.
pub(super) type WriteId = (String, Version);

/// Queries whether a node has applied this version of a key, or a later one. The node responds immediately.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
pub(super) struct ConfirmWrite {
    pub(super) key: String,
    pub(super) version: Version,
}

/// Waits until each ready replica has these entries or later ones. Returns those that did not confirm in
/// time.
///
/// The view is read again after the responses, because a member that became ready in the meantime may be
/// missing the entries too.
pub(super) async fn confirm_entries(cluster: &Cluster, writes: &[WriteId]) -> Vec<NodeId> {
    let deadline = cluster.now() + CONFIRM_TIMEOUT;
    let mut queried = vec![cluster.id()];
    let mut unconfirmed = Vec::new();
    loop {
        let is_new = |member: &&Member| {
            member.kind == replica_kind(cluster) && member.ready && !queried.contains(&member.id)
        };
        let members: Vec<NodeId> = cluster.view().iter().filter(is_new).map(|member| member.id).collect();
        if members.is_empty() {
            return unconfirmed;
        }
        let responses =
            join_all(members.iter().map(|member| has_entries(cluster, *member, writes, deadline))).await;
        for (member, has_confirmed) in members.into_iter().zip(responses) {
            queried.push(member);
            unconfirmed.extend((!has_confirmed).then_some(member));
        }
    }
}

/// Polls one member for each of the entries, unless it steps aside.
async fn has_entries(cluster: &Cluster, member: NodeId, writes: &[WriteId], deadline: Duration) -> bool {
    let has_all = pin!(async {
        for write in writes {
            if !has_entry(cluster, member, write, deadline).await {
                return false;
            }
        }
        true
    });
    !matches!(select(has_all, pin!(until_unready(cluster, member))).await, Either::Left((false, _)))
}

/// Polls a member until it has the entry or is gone. Returns `false` on timeout, or if a retry cannot
/// succeed.
async fn has_entry(cluster: &Cluster, member: NodeId, (key, version): &WriteId, deadline: Duration) -> bool {
    let mut backoff = BACKOFF;
    while cluster.now() < deadline {
        let request = ConfirmWrite { key: key.clone(), version: *version };
        match cluster.request(member, request).timeout(deadline.saturating_sub(cluster.now())).await {
            Ok(true) | Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => return true,
            Err(Stopped | NoHandler { .. } | TooLarge { .. }) => break,
            _ => cluster.sleep(backoff.next_delay()).await,
        }
    }
    false
}
