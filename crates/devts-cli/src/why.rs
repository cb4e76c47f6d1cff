//! `devts why`: explains the membership state of a node, or of each node of an instance.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::instances::Instance;
use crate::nodes::Nodes;
use crate::output::{BOLD, json, line, one_line, printable};
use devts::NodeId;
use devts::errors::RequestError;
use devts::remote::{NodeState, WhyFrom};
use futures_util::future::{join_all, try_join_all};
use std::cmp::Reverse;

/// The maximum number of other members to query. Each node has up to eight observers.
const MAX_QUERIED: usize = 16;

/// Explain why a node is down, or what happened to it
///
/// Each member keeps its own record of a node. This command prints the most informative record, then the
/// members that see the node in a different state, and finally the warnings that the node itself logged in
/// the last hour. For an instance with several nodes it does so for each node, starting with the worst state.
#[derive(clap::Args, Debug)]
pub(crate) struct Why {
    #[command(flatten)]
    access: Access,
    /// Node to explain: its short id (as in logs and `devts members --nodes`) or number. An address or port
    /// selects all nodes of that instance
    #[arg(value_name = "NODE")]
    node: String,
}

impl Why {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.explain(guest).await).await
    }

    async fn explain(&self, guest: &Guest) -> Result<(), Failure> {
        let known = Nodes::of(guest).await?;
        let instances = Instance::group(known.find(&self.node)?);
        let nodes: Vec<_> = instances.iter().flat_map(|instance| &instance.nodes).collect();
        let records = try_join_all(nodes.iter().map(|node| self.records(guest, node.id))).await?;
        if self.access.json {
            return json(&records.concat());
        }
        if let [records] = &records[..] {
            return print(&known, records);
        }
        for instance in &instances {
            let summary =
                format!("instance {} ({}): {}", instance.address, instance.kinds(), instance.state(&known));
            line(format!("{BOLD}{}{BOLD:#}", one_line(&summary)))?;
        }
        for (node, records) in nodes.iter().zip(&records) {
            line(format!("\n{BOLD}kind {}{BOLD:#}", one_line(&node.kind)))?;
            print(&known, records)?;
        }
        Ok(())
    }

    /// Returns at least one record about `node`, the most informative first.
    async fn records(&self, guest: &Guest, node: NodeId) -> Result<Vec<WhyFrom>, Failure> {
        let members = guest.members();
        let others = members.iter().copied().filter(|member| *member != node).take(MAX_QUERIED);
        let itself = members.iter().copied().filter(|member| *member == node);
        let (mut responses, error) = query(guest, others.chain(itself), node).await;
        if error.is_some() {
            // A member that did not respond may have failed too. The members that did respond may have
            // learned more while we were waiting, so query them again.
            responses = query(guest, responses.iter().map(|response| response.by), node).await.0;
        }
        if responses.is_empty() {
            let error = error.map_or("the cluster has no members".into(), |error| guest.reason(&error));
            return Err(Failure::other(format!("cannot query any member about {}: {error}", self.node)));
        }
        responses.sort_by_key(|response| {
            let is_other = response.by != node;
            Reverse((is_other, response.state != NodeState::Unknown, response.closed, response.facts.len()))
        });
        Ok(responses)
    }
}

/// Prints the first record about a node, the records that disagree with it, and the node's own record.
fn print(known: &Nodes, records: &[WhyFrom]) -> Result<(), Failure> {
    let best = &records[0];
    line(format!("{}\n\n{BOLD}recorded by{BOLD:#} {}", printable(&best.text), known.name(best.by)))?;
    for other in records.iter().filter(|record| record.state != best.state) {
        let first = other.text.lines().next().unwrap_or_default();
        line(format!("{BOLD}but {}{BOLD:#}: {}", known.name(other.by), one_line(first)))?;
    }
    let itself = records.iter().skip(1).find(|record| record.by == record.node);
    match itself.and_then(|record| record.text.split_once('\n')) {
        Some((_, facts)) => line(format!("\n{}\n\n{BOLD}recorded by{BOLD:#} itself", printable(facts))),
        None => Ok(()),
    }
}

/// Queries `members` about `node` concurrently. Returns the responses and the first error, if any.
async fn query(
    guest: &Guest,
    members: impl Iterator<Item = NodeId>,
    node: NodeId,
) -> (Vec<WhyFrom>, Option<RequestError>) {
    let responses = join_all(members.map(|member| guest.why_from(member, node))).await;
    let (responses, errors): (Vec<_>, Vec<_>) = responses.into_iter().partition(Result::is_ok);
    (responses.into_iter().flatten().collect(), errors.into_iter().find_map(Result::err))
}
