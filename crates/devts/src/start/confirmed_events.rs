//! The last step of a join with a data directory: waits for the events that were confirmed without this node.
//!
//! `everywhere` does not wait for a member that is not ready, and an emitter learns with a delay that a
//! member has become ready. Each emitter is therefore queried for its last event at a time when it sees this
//! node as ready. It waits for this node to confirm all later events.

use crate::api::cluster::Cluster;
use crate::api::request::RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped};
use crate::diagnostics::queries::PositionQuery;
use crate::members::member::Member;
use crate::node_core::Core;
use crate::queues::command::Command;
use crate::sync::backoff::Backoff;
use crate::sync::oneshot::oneshot;
use crate::sync::within;
use devts_proto::Life;
use futures_util::future::join_all;
use log::Level;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
/// Each query needs a link. A node with more replicas than this queries none, so that a start does not
/// connect to thousands of members.
const MAX_QUERIES: usize = 64;

const DELAYED: &str = "they do not respond or their events are delayed";
const TOO_MANY: &str = "there are too many to query them";

/// Waits for at most `donor_timeout`, and then lets `pick_node` choose this node.
pub(super) async fn wait(core: &Arc<Core>) {
    let cluster = Cluster { core: core.clone() };
    let timeout = core.config.donor_timeout;
    let outcome = within(&*core.runtime, timeout, pin!(handle_confirmed_events(&cluster))).await;
    if let Err(reason) = outcome.unwrap_or(Err(DELAYED))
        && !core.is_stopping()
    {
        let text = format!(
            "starting without the latest events of some members, because {reason}: reads on this node may be \
             stale until those events arrive"
        );
        core.log_line(Level::Warn, "devts::node", text);
    }
    core.command(Command::SetAvailable(true));
}

/// Fails with the reason if some of those events may not have been handled.
async fn handle_confirmed_events(cluster: &Cluster) -> Result<(), &'static str> {
    let view = cluster.view();
    let is_replica = |member: &&Member| member.kind == cluster.kind() && member.id != cluster.id();
    let mut emitters: Vec<Life> = view.iter().filter(is_replica).map(Member::life).collect();
    let Some(me) = view.member(cluster.id()).map(Member::life).filter(|_| !emitters.is_empty()) else {
        return Ok(());
    };
    let are_too_many = emitters.len() > MAX_QUERIES;
    if are_too_many {
        emitters.clear();
    }
    let positions = join_all(emitters.into_iter().map(|emitter| last_event(cluster, me, emitter))).await;
    let (done, is_complete) = oneshot();
    cluster.core.command(Command::AwaitEvents { target: positions.into_iter().flatten().collect(), done });
    match is_complete.await {
        Some(true) if are_too_many => Err(TOO_MANY),
        Some(true) => Ok(()),
        _ => Err(DELAYED),
    }
}

/// Returns the last event that `emitter` may have confirmed without waiting for `me`.
///
/// Returns `None` if the emitter is gone, in which case the driver waits for its last events. It also does so
/// if the emitter runs a release without this query, whose response at least follows the claim that this
/// node is ready.
async fn last_event(cluster: &Cluster, me: Life, emitter: Life) -> Option<(Life, u64)> {
    let mut backoff = BACKOFF;
    while cluster.view().member(emitter.node).is_some_and(|member| member.life() == emitter) {
        match cluster.request(emitter.node, PositionQuery { node: me.node, boot: me.boot }).await {
            Ok(position) if position.sees_ready => return Some((emitter, position.last)),
            Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. } | NoHandler { .. } | Stopped) => {
                break;
            }
            _ => cluster.sleep(backoff.next_delay()).await,
        }
    }
    None
}
