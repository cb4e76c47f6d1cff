//! `devts store status`: says whether each store is well, and shows its replicas.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{json, line, note};
use crate::store_tables::render;
use crate::terminal;
use devts::__private::founding;
use devts::Member;
use devts::remote::NodeState;
use devts_nodes::store::__private::{Health, StoreOverview, status_within};
use devts_nodes::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// A replica that hangs must not hold up the report for the whole of `--timeout`.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(crate) struct StoreStatus {
    #[command(flatten)]
    access: Access,
    /// Keep running and refresh every second, until Ctrl-C
    #[arg(long)]
    watch: bool,
}

impl StoreStatus {
    pub(crate) async fn run(&self) -> Result<(), Failure> {
        let command = async |guest: &Guest| match self.watch {
            true => guest.until_stopped(None, self.follow(guest)).await,
            false => self.check(guest).await,
        };
        self.access.run_on_cluster(command).await
    }

    async fn check(&self, guest: &Guest) -> Result<(), Failure> {
        let stores = self.overviews(guest).await?;
        let worst = stores.iter().max_by_key(|store| store.health);
        let waiting = waiting_nodes(guest).await;
        waiting.iter().for_each(|(kind, reason)| note(format!("`{kind}` is waiting: {reason}")));
        let worst = worst.ok_or_else(|| Failure::not_found("the cluster has no such `Store` node"))?;
        let printed = if self.access.json { json(&stores) } else { line(render(&stores, guest.wall())) };
        // A reader that has closed the pipe must not turn a failed health check into a success.
        let subject = match stores.iter().filter(|store| store.health == worst.health).count() {
            1 => format!("`{}`", worst.kind),
            count => format!("each of {count} stores, such as `{}`,", worst.kind),
        };
        match worst.health {
            Health::Healthy => printed,
            Health::Degraded => Err(Failure::degraded(format!("{subject} needs attention"))),
            Health::Unavailable => Err(Failure::unavailable(format!("{subject} has no leader"))),
        }
    }

    async fn follow(&self, guest: &Guest) -> Result<(), Failure> {
        let mut is_first = true;
        loop {
            let stores = self.overviews(guest).await?;
            if self.access.json {
                json(&stores)?;
            } else if terminal::screen().is_some() {
                terminal::replace(&render(&stores, guest.wall()), std::mem::take(&mut is_first))?;
            } else {
                line(render(&stores, guest.wall()) + "\n")?;
            }
            guest.sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Includes the stores of which no node runs, which a health check must not overlook.
    async fn overviews(&self, guest: &Guest) -> Result<Vec<StoreOverview>, Failure> {
        let query = || status_within(guest, self.access.timeout().min(MAX_RESPONSE_TIME));
        let mut responses = query().await;
        // A leader responds at once, before it has noticed that the silent replicas cost it its quorum.
        if !self.watch && responses.iter().any(|(_, response)| response.is_err()) {
            responses = query().await;
        }
        let mut stores = StoreOverview::of_all(&responses);
        let nodes = Nodes::of(guest).await?.list;
        for kind in founding::record(guest).kinds_with_data().filter(|kind| Store::is_kind(kind)) {
            if stores.iter().all(|store| store.kind != kind) {
                let failed = nodes.iter().filter(|node| node.kind == kind && node.state == NodeState::Down);
                stores.push(StoreOverview::of_stopped(
                    kind,
                    BTreeSet::from_iter(failed.map(|node| node.address)),
                ));
            }
        }
        stores.retain(|store| guest.via.as_ref().is_none_or(|kind| *kind == store.kind));
        Ok(stores)
    }
}

/// Returns why maps and persistent nodes are waiting for their data. A store reports that in its status.
async fn waiting_nodes(guest: &Guest) -> BTreeMap<String, String> {
    let is_selected = |member: &Member| guest.via.as_ref().is_none_or(|kind| *kind == member.kind);
    let is_wanted = |member: &Member| !member.ready && !Store::is_kind(&member.kind) && is_selected(member);
    let survey = guest.with_timeout(MAX_RESPONSE_TIME, founding::survey(guest, is_wanted)).await;
    let (nodes, _) = survey.unwrap_or_default();
    nodes.into_iter().filter_map(|node| Some((node.member.kind, node.obstacle?))).collect()
}
