//! Queries a member until it has reported on some events, is gone or has stepped aside.

use crate::api::cluster::Cluster;
use crate::api::readiness::until_unready;
use crate::api::request::RequestError::{NoHandler, NotMember, PeerDown, PeerRestarted, Stopped};
use crate::members::member::Member;
use crate::message::applied::AppliedQuery;
use crate::node_core::rounds::{Response, Responses};
use crate::sync::backoff::Backoff;
use crate::sync::lock;
use devts_proto::Life;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));

/// Returns the other members of this node's kind that are ready.
///
/// A member that is not ready serves nothing, and may hang or wait for a snapshot for a long time.
pub(super) fn peers(cluster: &Cluster) -> Vec<Life> {
    let is_peer =
        |member: &&Member| member.kind == cluster.kind() && member.ready && member.id != cluster.id();
    cluster.view().iter().filter(is_peer).map(Member::life).collect()
}

/// Adds the response of a member to `responses`. The callers own the time limits, so this retries for as long
/// as one of them has a reference to `responses` too.
///
/// A peer that steps aside gets no entry, so that it is waited for again if it returns in the meantime.
pub(super) async fn query_member(
    cluster: &Cluster,
    member: Life,
    query: &AppliedQuery,
    responses: &Arc<Responses>,
) {
    let response = pin!(retry(cluster, member, query, responses));
    let response = if member.node == cluster.id() {
        response.await
    } else {
        match select(response, pin!(until_unready(cluster, member.node))).await {
            Either::Left((response, _)) => response,
            Either::Right(_) => None,
        }
    };
    if let Some(response) = response {
        lock(responses).insert(member, response);
    }
}

async fn retry(
    cluster: &Cluster,
    member: Life,
    query: &AppliedQuery,
    responses: &Arc<Responses>,
) -> Option<Response> {
    let mut backoff = BACKOFF;
    while Arc::strong_count(responses) > 1 {
        if let Some(response) = attempt(cluster, member, query).await {
            return Some(response);
        }
        cluster.sleep(backoff.next_delay()).await;
    }
    None
}

async fn attempt(cluster: &Cluster, member: Life, query: &AppliedQuery) -> Option<Response> {
    match cluster.request(member.node, query.clone()).await {
        Ok(report) => report.map(Response::Report),
        Err(NotMember { .. } | PeerDown { .. } | PeerRestarted { .. }) => Some(Response::Gone),
        Err(NoHandler { .. }) => Some(Response::Unsupported),
        Err(Stopped) => Some(Response::Stopped),
        // A stopping member serves no more requests, and its last checkpoint can take seconds.
        Err(_) if cluster.core.picks.is_stopping(member) => Some(Response::Gone),
        Err(_) => None,
    }
}
