//! `devts stats`: prints the queues, peers and counters of a member, or of each node of an instance.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::output::{BOLD, json, line, one_line, printable};
use futures_util::future::join_all;

/// Show a node's queue sizes and how far its peers are behind
///
/// For an instance with several nodes, this prints each node in turn. With `--json`, each node is one line.
#[derive(clap::Args, Debug)]
pub(crate) struct Stats {
    #[command(flatten)]
    access: Access,
    /// Node or instance to inspect, named as in `devts members`. Defaults to the nodes at ADDR
    #[arg(value_name = "NODE")]
    node: Option<String>,
}

impl Stats {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.show(guest).await).await
    }

    async fn show(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = guest.resolve(self.node.as_deref()).await?;
        let responses = join_all(nodes.iter().map(|node| guest.stats_of(node.id))).await;
        // A node that does not respond fails the command, but only after the other nodes are printed.
        let mut result = Ok(());
        let mut separator = "";
        for (node, response) in nodes.iter().zip(responses) {
            match response {
                Err(error) => result = result.and(Err(guest.query_failure(error))),
                Ok(stats) if self.access.json => json(&stats)?,
                Ok(stats) if nodes.len() == 1 => line(printable(&stats.text))?,
                Ok(stats) => {
                    let kind = one_line(&node.kind);
                    line(format!(
                        "{separator}{BOLD}kind {kind}{BOLD:#}\n{}",
                        printable(stats.text.trim_end())
                    ))?;
                    separator = "\n";
                }
            }
        }
        result
    }
}
