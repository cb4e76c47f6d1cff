//! `devts members`: lists the nodes of a cluster, and optionally follows membership changes.

use crate::access::{Access, Guest};
use crate::changes;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{BAD, GOOD, Lines, WARNING, json, line};
use crate::table::{Cell, table};
use anstyle::Style;
use devts::remote::{KnownNode, NodeState};

/// List the members and the nodes that are down
#[derive(clap::Args, Debug)]
pub(crate) struct Members {
    #[command(flatten)]
    access: Access,
    /// Also list nodes that have left
    #[arg(long)]
    all: bool,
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
        let mut nodes = Nodes::of(guest).await?;
        nodes.list.retain(|node| self.all || node.state != NodeState::Left);
        match self.access.json {
            true => json(&nodes.list)?,
            false => line(table(
                ["node", "kind", "address", "state"],
                nodes.list.iter().map(|node| row(&nodes, node)),
            ))?,
        }
        if !self.watch {
            return Ok(());
        }
        let lines = Lines::new(self.access.json);
        guest.until_stopped(Some(&lines), changes::follow(guest, changes, &lines)).await
    }
}

fn row(nodes: &Nodes, node: &KnownNode) -> [Cell; 4] {
    let style = match node.state {
        NodeState::Member if node.ready || node.kind == devts::GUEST => GOOD,
        NodeState::Member | NodeState::Suspected => WARNING,
        NodeState::Down => BAD,
        _ => Style::new(),
    };
    let state = Cell::styled(nodes.state(node), style);
    [nodes.name(node.id).into(), (&node.kind).into(), node.address.into(), state]
}
