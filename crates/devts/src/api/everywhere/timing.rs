//! Times some of the rounds, and names the members that [keep delaying them](crate::node_core::latecomers).

use super::query::query_member;
use crate::api::cluster::Cluster;
use crate::message::applied::AppliedQuery;
use crate::node_core::latecomers::Latecomer;
use crate::node_core::rounds::Responses;
use crate::sync::lock;
use crate::traces::untraced;
use devts_proto::Life;
use futures_util::future::join_all;
use log::Level;
use std::sync::Arc;
use std::time::Duration;

/// How often a raised alarm checks whether it is over.
const EXPIRY_CHECK: Duration = Duration::from_secs(10);

/// Returns whether a round that starts now is to be timed.
pub(super) fn is_due(cluster: &Cluster) -> bool {
    let now = cluster.now();
    lock(&cluster.core.rounds).latecomers.start_round(now)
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
    let times = join_all(members.into_iter().map(timed)).await;
    let now = cluster.now();
    let latecomers = lock(&cluster.core.rounds).latecomers.end_round(&times, now);
    if !latecomers.is_empty() {
        report(cluster, &latecomers);
    }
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
    set_gauge(cluster, &addresses);
    if lock(&cluster.core.rounds).latecomers.start_alarm() {
        untraced(|| cluster.spawn(end_alarm(cluster.clone())));
    }
}

/// A task ends the alarm, because there may be no further round to do so.
async fn end_alarm(cluster: Cluster) {
    loop {
        cluster.sleep(EXPIRY_CHECK).await;
        let now = cluster.now();
        if lock(&cluster.core.rounds).latecomers.end_alarm(now) {
            return set_gauge(&cluster, &[]);
        }
    }
}

fn set_gauge(cluster: &Cluster, addresses: &[String]) {
    let text = "1 if the member at this `address` keeps confirming events far later than its peers";
    let series = addresses.iter().map(|address| (address.as_str(), 1));
    cluster.set_labeled_gauge("devts_member_confirms_late", text, "address", series);
}
