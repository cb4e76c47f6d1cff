//! [`RemoteQueues::connect`]: joins a script to the cluster as a guest.

use super::machine::Queues;
use super::remote::RemoteQueues;
use crate::store::{RemoteStore, Store};
use devts::errors::JoinError;
use devts::handlers::Gap;
use devts::{Cluster, Context, Error, Node, Process, Result};
use std::time::Duration;

/// How long the instances get to respond, and then to start a node with queues.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

/// The guest's node, which only sends requests.
struct Script;

#[devts::node("script")]
impl Node for Script {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

    /// The node handles no events, so missing some is no reason for a warning.
    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {}
}

impl RemoteQueues {
    /// Connects to the queues of a running service, from a script or another program that is not one of its
    /// instances.
    ///
    /// The program [joins as a guest](Process::join_as_guest), with the seed addresses, cluster name and key
    /// or certificates of `process`. It needs no data directory and no particular port, so it can run next to
    /// an instance, with that instance's environment. It takes over no keys, votes or jobs, and may simply
    /// exit when it is done.
    ///
    /// The client sends its requests to one instance, and [moves to another](RemoteStore::of_kind) when that
    /// one stops or fails. Connect once, and clone the client.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use devts_nodes::queue::RemoteQueues;
    ///
    /// # async fn example() -> devts::Result {
    /// let queues = RemoteQueues::connect(&devts::Process::from_env()?).await?;
    /// queues.push("index", &7_u64).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails at once if the process has no seed addresses, or if the instances refuse its key or cluster name.
    /// Fails after 5 s if no instance responds, or if the cluster has no job queues. It never founds a cluster.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future can leave the guest connected. [`Process::stop`] disconnects it.
    pub async fn connect(process: &Process) -> Result<RemoteQueues> {
        let guest = process.join_as_guest(Script).timeout(TIMEOUT).await.map_err(explain)?;
        let kind = <Store<Queues> as Node>::kind();
        if let Err(error) = wait_for_queues(&guest, kind).await {
            // The caller needs the reason why there are no queues.
            _ = guest.stop().await;
            return Err(error);
        }
        Ok(RemoteStore::of_kind(&guest, kind).into())
    }
}

/// Replaces the advice for a member, which is to found a cluster.
fn explain(error: JoinError) -> Error {
    match error {
        JoinError::NobodyAnswered { seeds, after } => Error::msg(format!(
            "cannot connect to the job queues: no instance responded at {} within {after:?}. Check that the \
             service is running, and that DEVTS_SEEDS lists the addresses of its cluster ports",
            seeds.join(", ")
        )),
        error => error.into(),
    }
}

/// An instance that has just started joins its store after its other nodes.
async fn wait_for_queues(guest: &Cluster, kind: &str) -> Result {
    let deadline = guest.now() + TIMEOUT;
    while guest.find_node(|member| member.kind == kind).is_none() {
        if guest.now() >= deadline {
            return Err(Error::msg(match guest.find_node(|member| member.base_kind() == kind) {
                Some(named) => format!(
                    "cannot connect to the job queues, because their store has a name: pass {:?} to \
                     `RemoteStore::of_kind` instead",
                    named.kind
                ),
                None => format!(
                    "cannot connect to the job queues: no member of the cluster has the kind `{kind}`. Check \
                     that DEVTS_SEEDS leads to a service that starts `Services`"
                ),
            }));
        }
        guest.sleep(POLL).await;
    }
    Ok(())
}
