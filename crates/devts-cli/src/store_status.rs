//! `devts store status`: says whether each store is well, and shows its replicas.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{BAD, BOLD, GOOD, WARNING, bytes, format_duration, json, line, one_line};
use crate::table::{Cell, table};
use crate::terminal;
use anstyle::Style;
use devts::remote::{Names, NodeState};
use devts_nodes::store::Store;
use devts_nodes::store::internal::{Health, ReplicaOverview, StoreOverview, status_within};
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
        self.access.run_as_guest(command).await
    }

    async fn check(&self, guest: &Guest) -> Result<(), Failure> {
        let stores = self.overviews(guest).await?;
        let worst = stores.iter().max_by_key(|store| store.health);
        let worst = worst.ok_or_else(|| Failure::not_found("the cluster has no such `Store` node"))?;
        let printed = if self.access.json { json(&stores) } else { line(render(&stores, guest.wall())) };
        // A reader that has closed the pipe must not turn a failed health check into a success.
        match worst.health {
            Health::Healthy => printed,
            Health::Degraded => Err(Failure::degraded(format!("`{}` needs attention", worst.kind))),
            Health::Unavailable => Err(Failure::unavailable(format!("`{}` has no leader", worst.kind))),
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

    /// Includes the stores whose nodes have all failed, which a health check must not overlook.
    async fn overviews(&self, guest: &Guest) -> Result<Vec<StoreOverview>, Failure> {
        let query = || status_within(guest, self.access.timeout().min(MAX_RESPONSE_TIME));
        let mut responses = query().await;
        // A leader responds at once, before it has noticed that the silent replicas cost it its quorum.
        if !self.watch && responses.iter().any(|(_, response)| response.is_err()) {
            responses = query().await;
        }
        let mut stores = StoreOverview::of_all(&responses);
        let mut failed = BTreeMap::<String, BTreeSet<_>>::new();
        for node in Nodes::of(guest).await?.list {
            let is_shown = stores.iter().any(|store| store.kind == node.kind);
            if node.state == NodeState::Down && Store::is_kind(&node.kind) && !is_shown {
                failed.entry(node.kind).or_default().insert(node.address);
            }
        }
        stores
            .extend(failed.into_iter().map(|(kind, addresses)| StoreOverview::of_stopped(&kind, addresses)));
        stores.retain(|store| guest.via.as_ref().is_none_or(|kind| *kind == store.kind));
        Ok(stores)
    }
}

fn render(stores: &[StoreOverview], now: Duration) -> String {
    stores.iter().map(|store| render_store(store, now)).collect::<Vec<_>>().join("\n\n")
}

fn render_store(store: &StoreOverview, now: Duration) -> String {
    let style = match store.health {
        Health::Healthy => GOOD,
        Health::Degraded => WARNING,
        Health::Unavailable => BAD,
    };
    let kind = one_line(&store.kind);
    let mut lines =
        vec![format!("{BOLD}{kind}{BOLD:#} is {style}{}{style:#}: {}", store.health, store.summary)];
    let has_zones = store.replicas.iter().any(|replica| replica.zone.is_some());
    let address = if has_zones { "address (zone)" } else { "address" };
    let head = ["node", address, "role", "state", "applied", "behind", "log", "transfer", "compared"];
    lines.push(table(head, store.replicas.iter().map(|replica| row(replica, now))));
    lines.extend(store.problems.iter().map(|problem| format!("{style}!{style:#} {}", one_line(problem))));
    lines.join("\n")
}

fn row(replica: &ReplicaOverview, now: Duration) -> [Cell; 9] {
    let or_dash = |text: Option<String>| Cell::from(text.unwrap_or_else(|| "-".into()));
    let style = match (&replica.problem, replica.can_serve) {
        (None, _) => GOOD,
        (Some(_), true) => WARNING,
        (Some(_), false) => BAD,
    };
    let transfer = replica.transfer_bytes.map(|done| match replica.transfer_size {
        Some(size) => format!("{} of {}", bytes(done as f64), bytes(size as f64)),
        None => bytes(done as f64),
    });
    let age = |at| format_duration(now.saturating_sub(Duration::from_millis(at)).as_secs_f64());
    let compared = match replica.compared_at {
        _ if replica.differs => Cell::styled("differs", BAD),
        at => or_dash(at.map(|at| format!("equal, {} ago", age(at)))),
    };
    let zone = replica.zone.as_ref().map(|zone| format!(" ({zone})")).unwrap_or_default();
    let behind = replica.behind.map_or_else(|| "-".into(), |behind| behind.to_string());
    [
        or_dash(replica.node.map(|node| Names::among([]).of(node).to_string())),
        or_dash(replica.address.map(|address| format!("{address}{zone}"))),
        replica.role.into(),
        Cell::styled(replica.state, style),
        or_dash(replica.applied.map(|index| index.to_string())),
        Cell::styled(behind, if replica.problem.is_some() { style } else { Style::new() }),
        or_dash(replica.log_bytes.map(|len| bytes(len as f64))),
        or_dash(transfer),
        compared,
    ]
}
