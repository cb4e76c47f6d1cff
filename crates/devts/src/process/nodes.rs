//! Adds nodes to a process, one at a time. [`start`](mod@crate::start) does the work of starting each node.

use super::env::SEEDS;
use super::{Process, memory};
use crate::dispatch::any_node::NewNode;
use crate::node_core::join_error::JoinError;
use crate::node_core::seed_fault::SeedFault;
use crate::node_core::{Cause, Core};
use crate::start::inherited::Inherited;
use crate::start::options::Options;
use crate::start::private_port;
use crate::start::single::is_own_address;
use crate::start::start;
use crate::sync::lock;
use devts_proto::claim::GUEST;
use log::Level;
use std::sync::Arc;

/// Counts a join as pending until it completes or is cancelled.
struct PendingJoin<'a>(&'a Process);

impl PendingJoin<'_> {
    fn new(process: &Process) -> PendingJoin<'_> {
        lock(&process.0.state).joins += 1;
        PendingJoin(process)
    }
}

impl Drop for PendingJoin<'_> {
    fn drop(&mut self) {
        lock(&self.0.0.state).joins -= 1;
    }
}

impl Process {
    pub(super) async fn start_node(
        self,
        mut options: Options,
        node: NewNode,
    ) -> Result<Arc<Core>, JoinError> {
        if options.kind == GUEST {
            return Err(JoinError::config(
                "guest",
                "replaced by `Process::join_as_guest`: a guest cannot share a port",
            ));
        }
        let _pending = PendingJoin::new(&self);
        let _in_order = self.0.join_order.lock().await;
        if lock(&self.0.state).is_stopping {
            return Err(JoinError::Stopped);
        }
        self.warn_if_kind_repeats(&options.kind);
        options.port = Some(self.0.port.clone());
        options.unjoined = self.0.unjoined.clone();
        options.process_data = lock(&self.0.state).settings.data.clone();
        let inherited = lock(&self.0.state).inherited.clone();
        let address = self.0.port.endpoint().map(|endpoint| endpoint.address);
        let core = match inherited.zip(address) {
            Some((inherited, address)) => {
                inherited.apply(&mut options, address, &self.nodes())?;
                start(options, node).await?
            }
            None => self.start_first(options, node).await?,
        };
        let temporary = lock(&self.0.state).settings.temporary.clone();
        if let Some(directory) = temporary {
            // The node can outlive the last clone of the process, and needs the directory until it stops.
            core.tasks.spawn(async move {
                let _directory = directory;
                std::future::pending::<()>().await;
            });
        }
        core.set_unattended(self.is_supervised());
        self.adopt(core).await
    }

    /// Makes a node that has joined a part of the process, or stops it if the process is stopping.
    pub(super) async fn adopt(&self, core: Arc<Core>) -> Result<Arc<Core>, JoinError> {
        if !self.add_node(&core) {
            core.stop(Cause::Requested);
            core.wait_for_end().await;
            return Err(JoinError::Stopped);
        }
        Ok(core)
    }

    /// Two nodes of one kind are replicas of each other, which is rarely intended within one process.
    fn warn_if_kind_repeats(&self, kind: &str) {
        if let Some(other) = self.nodes().iter().find(|node| node.kind == kind) {
            let text = format!(
                "this process is joining a second node of kind `{kind}`, and the two will replicate each \
                 other's state: to keep them apart, join each with its own `.name(..)`"
            );
            other.log_line(Level::Warn, "devts", text);
        }
    }

    async fn start_first(&self, mut options: Options, node: NewNode) -> Result<Arc<Core>, JoinError> {
        let settings = lock(&self.0.state).settings.clone();
        settings.apply(&mut options)?;
        let is_port_private = private_port::is_private(&options);
        options.is_port_private = is_port_private;
        let security = options.security.clone();
        let rule = options.rule.clone();
        let advertise = options.advertise.clone();
        let core = start(options, node).await.map_err(|error| settings.name_variable(error))?;
        if settings.has_variables {
            warn_if_seeds_lead_nowhere(&core, &settings.seeds, advertise.as_deref());
        }
        if settings.is_supervised {
            memory::watch(&core);
        }
        lock(&self.0.state).inherited = Some(Inherited::new(&core, security, rule, is_port_private));
        Ok(core)
    }

    /// Records a node that has joined. Returns `false` if the process began to stop during the join.
    fn add_node(&self, core: &Arc<Core>) -> bool {
        // Guests join without `join_order`, so the list must be read and changed under one lock.
        let mut state = lock(&self.0.state);
        if state.is_stopping {
            return false;
        }
        state.nodes.retain(|node| !node.has_stopped_on_request());
        state.nodes.push(core.clone());
        self.0.unjoined.remove(core);
        let watchers = std::mem::take(&mut state.on_join);
        drop(state);
        watchers.into_iter().for_each(|watcher| watcher.send(()));
        true
    }
}

/// Warns if the first node has founded a cluster of its own, although none of its seed addresses is its own.
///
/// The first of several instances finds itself among the seeds. Any other process was meant to join, and one
/// that exits soon, such as a script, would be gone before the periodic warning that it is alone.
fn warn_if_seeds_lead_nowhere(core: &Core, seeds: &[String], advertise: Option<&str>) {
    let address = core.address();
    let is_own = |seed: &String| {
        is_own_address(seed, address, advertise) || core.seed_fault(seed) == Some(SeedFault::Itself)
    };
    let is_alone = core.views.view().iter().all(|member| member.address == address);
    if is_alone && core.config.engine.expect <= 1 && !seeds.is_empty() && !seeds.iter().any(is_own) {
        let text = format!(
            "no instance responded at {}, so this process has founded a cluster of its own, whose jobs and data \
             no other instance sees: check {SEEDS}. A script should connect as a guest instead",
            core.seeds_with_faults(seeds.iter().map(String::as_str), |_| true).join(", ")
        );
        core.log_line(Level::Warn, "devts", text);
    }
}
