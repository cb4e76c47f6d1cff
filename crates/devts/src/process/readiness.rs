//! Whether a process can serve requests, for load balancers and rolling deployments.

use super::Process;
use crate::sync::lock;
use std::fmt;

/// Why a process cannot serve requests. Returned by [`Process::ready`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotReady {
    kind: Option<String>,
    reason: String,
}

impl NotReady {
    /// Returns the kind of the node that is not ready, or `None` if the process is starting or stopping.
    pub fn kind(&self) -> Option<&str> {
        self.kind.as_deref()
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Some(kind) => write!(f, "node `{kind}` is not ready: {}", self.reason),
            None => f.write_str(&self.reason),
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
    /// Returns the first reason why the process is not ready.
    pub fn ready(&self) -> Result<(), NotReady> {
        let whole_process = |reason: &str| Err(NotReady { kind: None, reason: reason.into() });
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
        let mut objections = nodes
            .iter()
            .filter_map(|node| Some(NotReady { reason: node.not_ready()?, kind: Some(node.kind.clone()) }));
        objections.next().map_or(Ok(()), Err)
    }
}
