//! `devts members`: lists the instances or nodes of a cluster, and optionally follows membership changes.

use crate::access::{Access, Guest};
use crate::changes;
use crate::failure::Failure;
use crate::instances::{Instance, Severity};
use crate::nodes::Nodes;
use crate::output::{BAD, GOOD, Lines, WARNING, json, line, note};
use crate::store_tables::MAX_TABLES;
use crate::table::{Cell, table};
use anstyle::Style;
use devts::remote::{KnownNode, NodeState};
use devts_nodes::store::{Status, status};
use std::collections::BTreeMap;

/// List the members and the nodes that are down
///
/// Nodes that share an address are listed as one instance, with the worst of their states. A store that
/// survives fewer failures than intended is reported on stderr.
#[derive(clap::Args, Debug)]
pub(crate) struct Members {
    #[command(flatten)]
    access: Access,
    /// Also list nodes that have left or were replaced by a restart
    #[arg(long)]
    all: bool,
    /// List each node of an instance separately, as `--json` always does
    #[arg(long)]
    nodes: bool,
    /// Keep running and print membership changes, until Ctrl-C
    #[arg(long)]
    watch: bool,
}

impl Members {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.show(guest).await).await
    }

    async fn show(&self, guest: &Guest) -> Result<(), Failure> {
        let changes = guest.membership();
        let known = Nodes::of(guest).await?;
        let listed = known.list.iter().filter(|node| self.is_listed(node));
        let instances = self.instances(&known);
        if self.access.json {
            json(&listed.collect::<Vec<_>>())?;
        } else if self.nodes || !instances.iter().any(Instance::is_shared) {
            // A store has a new node id after each restart, so its previous ones would look like failures.
            let is_current = |node| instances.iter().any(|instance| instance.nodes.contains(&node));
            let shown = listed.filter(|node| self.nodes || self.all || is_current(*node));
            line(table(["node", "kind", "address", "state"], shown.map(|node| node_row(&known, node))))?;
        } else {
            let rows = instances.iter().map(|instance| instance_row(&known, instance));
            line(table(["instance", "kinds", "state"], rows))?;
        }
        warn_of_fragile_stores(guest).await;
        if !self.watch {
            return Ok(());
        }
        let lines = Lines::new(self.access.json);
        let by_node = self.nodes || self.access.json;
        guest.until_stopped(Some(&lines), changes::follow(guest, changes, &lines, by_node)).await
    }

    fn is_listed(&self, node: &KnownNode) -> bool {
        self.all || node.state != NodeState::Left
    }

    /// Groups before it filters, because a node that has left still replaces its failed predecessor.
    fn instances<'a>(&self, known: &'a Nodes) -> Vec<Instance<'a>> {
        let mut instances = Instance::group(&known.list);
        instances.retain_mut(|instance| {
            instance.nodes.retain(|node| self.is_listed(node));
            !instance.nodes.is_empty()
        });
        instances
    }
}

/// Reports each store that has a problem.
async fn warn_of_fragile_stores(guest: &Guest) {
    let view = guest.view();
    let mut stores = BTreeMap::<&str, Vec<Status>>::new();
    for (id, status) in status(guest).await {
        if let Some((member, status)) = view.member(id).zip(status.ok()) {
            stores.entry(&member.kind).or_default().push(status);
        }
    }
    let mut warnings = Vec::new();
    for (kind, statuses) in stores {
        if statuses.iter().all(|status| status.voters == 0) {
            warnings.push(format!("the store `{kind}` has no data yet; `devts store status` says why"));
        }
        // The nodes can differ in what they see, for example if only one knows that its disk is full.
        let reports = statuses.into_iter().filter_map(|status| status.availability);
        let worst = reports.filter_map(|report| Some((report.failures_tolerated, report.problem?))).min();
        if let Some((_, problem)) = worst {
            warnings.push(format!("the store `{kind}` is less available than intended: {problem}"));
        }
    }
    match warnings.len() {
        ..=MAX_TABLES => warnings.into_iter().for_each(note),
        count => note(format_args!("{count} stores need attention: `devts store status` says why")),
    }
}

fn node_row(known: &Nodes, node: &KnownNode) -> [Cell; 4] {
    let state = Cell::styled(known.state(node), style(Severity::of(node)));
    [known.name(node.id).into(), (&node.kind).into(), node.address.into(), state]
}

fn instance_row(known: &Nodes, instance: &Instance) -> [Cell; 3] {
    let state = Cell::styled(instance.state(known), style(instance.severity()));
    [instance.address.into(), instance.kinds().into(), state]
}

fn style(severity: Severity) -> Style {
    match severity {
        Severity::Ready => GOOD,
        Severity::Gone => Style::new(),
        Severity::Joining | Severity::Suspected => WARNING,
        Severity::Down => BAD,
    }
}
