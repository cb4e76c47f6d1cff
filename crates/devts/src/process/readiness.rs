//! Whether a process can serve requests, for load balancers and rolling deployments.

use super::Process;
use crate::sync::lock;
use std::fmt;

/// Why a process cannot serve requests. Returned by [`Process::ready`].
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
    ///
    /// A `/ready` route can use this to tolerate one node, without hiding the problems of the others.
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

impl Process {
    /// Checks whether this instance can serve requests. Use it for a `/ready` route.
    ///
    /// The check is local and does not block. A process is ready when all its nodes have joined and none of
    /// them objects with [`Cluster::mark_not_ready`](crate::Cluster::mark_not_ready), as a store without a
    /// quorum does. It is no longer ready once it has been asked to stop.
    ///
    /// Do not use it for a liveness probe: restarting an instance does not restore a quorum.
    ///
    /// ```
    /// fn ready(process: &devts::Process) -> (u16, String) {
    ///     match process.ready() {
    ///         Ok(()) => (200, "ready".into()),
    ///         Err(reason) => (503, reason.to_string()),
    ///     }
    /// }
    /// # assert_eq!(ready(&devts::Process::new(())).0, 503);
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the reasons why the process is not ready.
    pub fn ready(&self) -> Result<(), NotReady> {
        let whole_process = |reason| Err(NotReady(Reason::Process(reason)));
        let state = lock(&self.0.state);
        if state.is_stopping {
            return whole_process("the process is stopping");
        }
        if state.joins > 0 {
            return whole_process("a node of the process is still joining");
        }
        drop(state);
        let nodes = self.nodes();
        if nodes.is_empty() {
            return whole_process("the process has no running node");
        }
        let not_ready: Vec<_> =
            nodes.iter().filter_map(|node| Some((node.kind.clone(), node.not_ready()?))).collect();
        if not_ready.is_empty() { Ok(()) } else { Err(NotReady(Reason::Nodes(not_ready))) }
    }
}
