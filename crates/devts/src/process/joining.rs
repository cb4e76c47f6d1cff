//! Starts the nodes of a process: the first from the process's settings, the others from the first one's.

use super::Process;
use crate::config::{Config, ConfigError};
use crate::dispatch::any_node::NewNode;
use crate::joining::error::JoinError;
use crate::node_core::{Cause, Core};
use crate::secure::Protection;
use crate::start::admission::Admission;
use crate::start::builder::Options;
use crate::start::start;
use crate::sync::lock;
use devts_proto::NodeId;
use devts_proto::claim::GUEST;
use devts_proto::id::derived_id;
use devts_rt::{Runtime, Transport};
use std::net::SocketAddr;
use std::sync::Arc;

/// What later nodes take over from the first node of their process.
#[derive(Clone)]
pub(super) struct Inherited {
    config: Config,
    may_bootstrap: bool,
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport>,
    security: Option<Protection>,
    rule: Option<Admission>,
}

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
            return Err(config_error("guest", "used with `devts::join`: a guest cannot share a port"));
        }
        let _pending = PendingJoin::new(&self);
        let _in_order = self.0.join_order.lock().await;
        if lock(&self.0.state).is_stopping {
            return Err(JoinError::Stopped);
        }
        options.port = Some(self.0.port.clone());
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
        if !self.add_node(&core) {
            core.stop(Cause::Requested);
            core.wait_for_end().await;
            return Err(JoinError::Stopped);
        }
        Ok(core)
    }

    async fn start_first(&self, mut options: Options, node: NewNode) -> Result<Arc<Core>, JoinError> {
        let settings = lock(&self.0.state).settings.clone();
        settings.apply(&mut options)?;
        let security = options.security.clone();
        let rule = options.rule.clone();
        let core = start(options, node).await.map_err(|error| settings.name_variable(error))?;
        lock(&self.0.state).inherited = Some(Inherited {
            config: core.config.clone(),
            may_bootstrap: core.may_bootstrap,
            runtime: core.runtime.clone(),
            transport: core.transport.clone(),
            security,
            rule,
        });
        Ok(core)
    }

    /// Records a node that has joined. Returns `false` if the process began to stop during the join.
    fn add_node(&self, core: &Arc<Core>) -> bool {
        let mut nodes = self.nodes();
        nodes.push(core.clone());
        let mut state = lock(&self.0.state);
        if state.is_stopping {
            return false;
        }
        state.nodes = nodes;
        let watchers = std::mem::take(&mut state.on_join);
        drop(state);
        watchers.into_iter().for_each(|watcher| watcher.send(()));
        true
    }
}

impl Inherited {
    /// Fills in the options of a later node, which joins through the shared port at `address`.
    fn apply(
        self,
        options: &mut Options,
        address: SocketAddr,
        running: &[Arc<Core>],
    ) -> Result<(), JoinError> {
        let cluster = &self.config.engine.cluster;
        let configured_cluster = options.cluster.as_ref().unwrap_or(&options.config.engine.cluster);
        let overridden = [
            ("bind", options.bind.is_some()),
            ("advertise", options.advertise.is_some()),
            ("security", options.security.is_some()),
            ("admit", options.rule.is_some()),
            ("cluster", !configured_cluster.is_empty() && configured_cluster != cluster),
        ];
        if let Some((option, _)) = overridden.into_iter().find(|(_, is_set)| *is_set) {
            return Err(config_error(option, "set on the first node of a `Process`: all its nodes share it"));
        }
        let is_taken = |id: NodeId| running.iter().any(|node| node.node == id);
        if options.id.is_some_and(is_taken) {
            return Err(config_error("node_id", "different for each node of a `Process`"));
        }
        if let (None, Some([bound])) = (options.id, self.security.as_ref().map(Protection::nodes).as_deref())
        {
            options.id = Some(id_for_kind(*bound, &options.kind, is_taken));
        }

        options.seeds = vec![address.to_string()];
        options.must_join = true;
        options.cluster = Some(cluster.clone());
        if options.config.engine.expect == 0 {
            options.expect.get_or_insert(self.config.engine.expect);
        }
        if !options.has_own_config {
            options.config = self.config;
        }
        options.bootstrap.get_or_insert(self.may_bootstrap);
        options.transport.get_or_insert(self.transport);
        options.runtime.get_or_insert(self.runtime);
        options.security = self.security;
        options.rule = self.rule;
        Ok(())
    }
}

/// Chooses the id of a later node whose certificate is bound to the single id `bound`.
///
/// Data directories store the id, so it depends on the kind and not on the order of the later nodes, which
/// can change between versions of a program. This function must never change.
fn id_for_kind(bound: NodeId, kind: &str, is_taken: impl Fn(NodeId) -> bool) -> NodeId {
    let preferred = crc32c::crc32c(kind.as_bytes()) as u16;
    // The slots with the highest bit set are for guests.
    let slots = (0..=u16::MAX).map(|offset| preferred.wrapping_add(offset) & 0x7FFF);
    let mut ids = slots.map(|slot| derived_id(bound, slot));
    ids.find(|id| !is_taken(*id)).expect("a cluster has fewer members than there are slots")
}

fn config_error(option: &str, must: &str) -> JoinError {
    JoinError::Config(ConfigError { field: option.into(), must: must.into() })
}
