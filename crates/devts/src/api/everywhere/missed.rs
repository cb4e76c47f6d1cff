//! Waits for the events that were confirmed without this node, after a restart or after it has stepped aside.
//!
//! `everywhere` does not wait for a member that is not ready, and an emitter learns with a delay that a
//! member has become ready. Each emitter is therefore queried for its last event at a time when it sees this
//! node as ready. It waits for this node to confirm all later events.

use crate::api::cluster::Cluster;
use crate::api::request::RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped};
use crate::diagnostics::queries::PositionQuery;
use crate::members::member::Member;
use crate::queues::command::Command;
use crate::sync::backoff::Backoff;
use crate::sync::oneshot::oneshot;
use devts_proto::Life;
use devts_proto::claim::Vector;
use futures_util::future::join_all;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));

/// Returns the other members of this node's kind.
pub(crate) fn emitters(cluster: &Cluster) -> Vec<Life> {
    let is_replica = |member: &&Member| member.kind == cluster.kind() && member.id != cluster.id();
    cluster.view().iter().filter(is_replica).map(Member::life).collect()
}

/// Returns the last event of each emitter, from a time at which its view of this node agrees with `is_ready`.
/// Leaves out those that are gone, because the driver waits for their last events.
pub(crate) async fn last_events(cluster: &Cluster, emitters: &[Life], is_ready: bool) -> Vector {
    let Some(me) = cluster.view().member(cluster.id()).map(Member::life) else { return Vector::new() };
    let queries = emitters.iter().map(|emitter| last_event(cluster, (me, is_ready), *emitter));
    join_all(queries).await.into_iter().flatten().collect()
}

async fn last_event(cluster: &Cluster, (me, is_ready): (Life, bool), emitter: Life) -> Option<(Life, u64)> {
    let mut backoff = BACKOFF;
    while cluster.view().member(emitter.node).is_some_and(|member| member.life() == emitter) {
        match cluster.request(emitter.node, PositionQuery { node: me.node, boot: me.boot }).await {
            Ok(position) if position.sees_ready == is_ready => return Some((emitter, position.last)),
            // The response of a release without this query at least follows the claim of this node.
            Err(NoHandler { .. }) => return Some((emitter, 0)),
            Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } | Stopped) => break,
            _ => cluster.sleep(backoff.next_delay()).await,
        }
    }
    None
}

/// Waits until this node has handled the events up to `target`. Returns `false` if they stop arriving.
pub(crate) async fn handle_up_to(cluster: &Cluster, target: Vector) -> bool {
    let (done, is_complete) = oneshot();
    cluster.core.command(Command::AwaitEvents { target, done });
    is_complete.await == Some(true)
}
