//! [`RemoteQueues::connect`]: reaches the queues of a running service from a script.

use super::machine::Queues;
use super::remote::RemoteQueues;
use devts::{Node, Process, Result};
use devts_store::{RemoteStore, Store};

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
    /// one stops or fails. Its clones share the connection, which closes when the last one is dropped.
    ///
    /// The client therefore keeps working through a deployment. A push that is in flight can still fail with
    /// an error whose [`may_be_queued`](super::QueueError::may_be_queued) is true.
    ///
    /// A graceful stop of that instance waits up to 3 s for the pushes that are in flight. In the simulator,
    /// connect with `Process::new(seeds).with_runtime(machine)`.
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
    /// Fails at once if the process has no seed addresses, or if the instances refuse its key or cluster
    /// name. Fails after 5 s if no instance responds, or if the cluster has no job queues. It never founds a
    /// cluster.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future disconnects the guest.
    pub async fn connect(process: &Process) -> Result<RemoteQueues> {
        Ok(RemoteStore::connect(process, <Store<Queues> as Node>::kind()).await?.into())
    }
}
