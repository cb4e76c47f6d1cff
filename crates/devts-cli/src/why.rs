//! `devts why`: explains the membership state of a node.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{BOLD, json, line, one_line, printable};
use devts::remote::{NodeState, WhyFrom};
use devts::{NodeId, RequestError};
use futures_util::future::join_all;
use std::cmp::Reverse;

/// The maximum number of other members to query. Each node has up to eight observers.
const MAX_QUERIED: usize = 16;

/// Explain why a node is down, or what happened to it
///
/// Each member keeps its own record of a node. This command prints the most informative record, then the
/// members that see the node in a different state, and finally the warnings that the node itself logged in
/// the last hour.
#[derive(clap::Args, Debug)]
pub(crate) struct Why {
    #[command(flatten)]
    access: Access,
    /// Node to explain: its short id (as in logs and `devts members`), number, address or port
    #[arg(value_name = "NODE")]
    node: String,
}

impl Why {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.explain(guest).await).await
    }

    async fn explain(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = Nodes::of(guest).await?;
        let node = nodes.find(&self.node)?.id;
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
        if self.access.json {
            return json(&responses);
        }
        let best = &responses[0];
        line(format!("{}\n\n{BOLD}recorded by{BOLD:#} {}", printable(&best.text), nodes.name(best.by)))?;
        for other in responses.iter().filter(|response| response.state != best.state) {
            let first = other.text.lines().next().unwrap_or_default();
            line(format!("{BOLD}but {}{BOLD:#}: {}", nodes.name(other.by), one_line(first)))?;
        }
        let itself = responses.iter().skip(1).find(|response| response.by == node);
        match itself.and_then(|response| response.text.split_once('\n')) {
            Some((_, facts)) => line(format!("\n{}\n\n{BOLD}recorded by{BOLD:#} itself", printable(facts))),
            None => Ok(()),
        }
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
