//! `devts stats`: prints the queues, peers and counters of a member.

use crate::access::Access;
use crate::failure::Failure;
use crate::output::{json, line, printable};

/// Show a node's queue sizes and how far its peers are behind
#[derive(clap::Args, Debug)]
pub(crate) struct Stats {
    #[command(flatten)]
    access: Access,
    /// Node to inspect, named as in `devts members`. Defaults to the node at ADDR
    #[arg(value_name = "NODE")]
    node: Option<String>,
}

impl Stats {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let show = async |guest: &crate::access::Guest| {
            let node = guest.member(self.node.as_deref()).await?;
            let stats = guest.stats_of(node).await.map_err(|error| guest.unanswered(error))?;
            if self.access.json { json(&stats) } else { line(printable(&stats.text)) }
        };
        self.access.run_as_guest(show).await
    }
}
