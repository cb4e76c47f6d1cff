//! Whether a process can serve requests, for load balancers and rolling deployments.

use super::Process;
use crate::node_core::NotReadyReason;
use crate::sync::lock;
use devts_proto::claim::GUEST;
use std::fmt;

/// Why a process cannot serve requests. Returned by [`Process::can_serve`] and [`Process::ready`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotReady(Reason);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Reason {
    Process(&'static str),
    /// The kind and the reason of each node that is not ready.
    Nodes(Vec<(String, String)>),
}

impl NotReady {
    /// Returns the kind of the node that is not ready, if everything else in the process is.
    pub fn kind(&self) -> Option<&str> {
        match &self.0 {
            Reason::Nodes(nodes) if nodes.len() == 1 => Some(&nodes[0].0),
            _ => None,
        }
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Reason::Process(reason) => f.write_str(reason),
            Reason::Nodes(nodes) => {
                let describe =
                    |(kind, reason): &(String, String)| format!("node `{kind}` is not ready: {reason}");
                f.write_str(&nodes.iter().map(describe).collect::<Vec<_>>().join("; "))
            }
        }
    }
}

impl std::error::Error for NotReady {}

/// # Readiness
impl Process {
    /// Checks whether a load balancer should send requests to this instance. Use it for a `/ready` route.
    ///
    /// The check is local and does not block. It succeeds once all nodes have joined and caught up. It fails
    /// while a node objects with [`Cluster::mark_not_ready`](crate::Cluster::mark_not_ready), and once the
    /// process has been asked to stop. It also fails for a node that hangs or has a full disk, unless at
    /// least half of that node's peers do not serve either.
    ///
    /// Unlike [`Process::ready`], it tolerates [degraded](crate::Cluster::mark_degraded) nodes, such as a
    /// store without a quorum. That affects all instances, and most requests do not need the store.
    ///
    /// Both checks reflect what the instance currently knows. A call can still fail right after them, for
    /// example before a partition has been detected.
    ///
    /// ```
    /// fn ready(process: &devts::Process) -> (u16, String) {
    ///     match process.can_serve() {
    ///         Ok(()) => (200, "ready".into()),
    ///         Err(reason) => (503, reason.to_string()),
    ///     }
    /// }
    /// # assert_eq!(ready(&devts::Process::new(())).0, 503);
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the reasons why the process cannot serve.
    ///
    /// # After a partition
    ///
    /// The instances on the smaller side are not ready until they have caught up. After an even split, the
    /// side that is missing more events is not ready. If every instance was cut off from all others, none is
    /// ready until it has caught up. An instance whose catch-up makes no progress logs a warning and becomes
    /// ready anyway.
    pub fn can_serve(&self) -> Result<(), NotReady> {
        self.check(|objection| !objection.can_serve)
    }

    /// Checks whether all nodes of this instance work, including a store that needs a quorum.
    ///
    /// Use it in a deployment script or a test that has to wait for the store. For the probe of a load
    /// balancer use [`Process::can_serve`], because a lost quorum fails this check on all instances at once.
    /// Use neither for a liveness probe: restarting an instance does not restore a quorum.
    ///
    /// ```
    /// # use std::time::Duration;
    /// async fn wait_for_store(process: &devts::Process, node: &devts::Cluster) {
    ///     while process.ready().is_err() {
    ///         node.sleep(Duration::from_millis(100)).await;
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the reasons why the process is not ready.
    pub fn ready(&self) -> Result<(), NotReady> {
        self.check(|_| true)
    }

    fn check(&self, counts: fn(&NotReadyReason) -> bool) -> Result<(), NotReady> {
        let whole_process = |reason| Err(NotReady(Reason::Process(reason)));
        let state = lock(&self.0.state);
        if state.is_stopping {
            return whole_process("the process is stopping");
        }
        if state.joins > 0 {
            return whole_process("a node of the process is still joining");
        }
        drop(state);
        let mut nodes = self.nodes();
        nodes.retain(|node| node.kind != GUEST); // a guest is a client, and serves nothing
        if nodes.is_empty() {
            return whole_process("the process has no running node");
        }
        let not_ready: Vec<_> = nodes
            .iter()
            .filter_map(|node| Some((node.kind.clone(), node.not_ready().filter(counts)?.reason)))
            .collect();
        if not_ready.is_empty() { Ok(()) } else { Err(NotReady(Reason::Nodes(not_ready))) }
    }
}
