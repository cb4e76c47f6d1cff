//! Times some of the rounds, and names the members that [keep delaying them](crate::node_core::latecomers).

use super::query::query_member;
use crate::api::cluster::Cluster;
use crate::message::applied::AppliedQuery;
use crate::node_core::latecomers::Latecomer;
use crate::node_core::rounds::{Response, Responses};
use crate::sync::lock;
use devts_proto::Life;
use futures_util::future::join_all;
use log::Level;
use std::sync::Arc;

const GAUGE: &str = "devts_member_confirms_late";

/// Returns whether a round with these members is to be timed. A single member has no peer to compare with.
pub(super) fn is_due(cluster: &Cluster, members: &[Life]) -> bool {
    let has_gauge = || lock(&cluster.core.metrics.labeled_gauges).contains_key(&GAUGE);
    (members.len() > 1 || has_gauge()) && lock(&cluster.core.rounds).latecomers.start_round(cluster.now())
}

pub(super) async fn run(
    cluster: &Cluster,
    members: Vec<Life>,
    query: &AppliedQuery,
    responses: &Arc<Responses>,
) {
    let started = cluster.now();
    let timed = async |member| {
        query_member(cluster, member, query, responses).await;
        (member, cluster.now() - started)
    };
    let mut times = join_all(members.into_iter().map(timed)).await;
    times.retain(|(member, _)| matches!(lock(responses).get(member), Some(Response::Report(_))));
    let latecomers = lock(&cluster.core.rounds).latecomers.end_round(&times, cluster.now());
    report(cluster, &latecomers);
}

fn report(cluster: &Cluster, latecomers: &[Latecomer]) {
    let view = cluster.view();
    let mut addresses = Vec::new();
    for Latecomer { member, times } in latecomers {
        let Some(member) = view.member(member.node) else { continue };
        let address = member.address.to_string();
        if let Some((time, usual)) = times {
            let text = format_args!(
                "node {} at {address} keeps confirming events far later than its peers, now after {time:.0?} \
                 instead of {usual:.0?}. Each login and each call of `everywhere` waits for it. Check the \
                 network, the CPU time and the handlers of that instance",
                member.id
            );
            cluster.core.log_problem(Level::Warn, "devts::node", &format!("confirms late {address}"), text);
        }
        addresses.push(address);
    }
    // The gauge appears with the first such member.
    if !addresses.is_empty() || lock(&cluster.core.metrics.labeled_gauges).contains_key(&GAUGE) {
        let text = "1 if this member keeps confirming events far later than its peers";
        cluster.set_labeled_gauge(
            GAUGE,
            text,
            "address",
            addresses.iter().map(|address| (address.as_str(), 1)),
        );
    }
}
