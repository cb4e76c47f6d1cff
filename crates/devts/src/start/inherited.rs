//! The options of the later nodes of a process, which inherit the settings of its first node.

use crate::config::Config;
use crate::node_core::Core;
use crate::node_core::founding::FoundingSettings;
use crate::node_core::join_error::JoinError;
use crate::node_core::joining::ProcessSettings;
use crate::secure::Protection;
use crate::start::admission::Admission;
use crate::start::identity::id_for_kind;
use crate::start::options::Options;
use crate::start::skip;
use devts_proto::NodeId;
use devts_rt::{Runtime, Transport};
use std::net::SocketAddr;
use std::sync::Arc;

/// What later nodes take over from the first node of their process.
#[derive(Clone)]
pub(crate) struct Inherited {
    config: Config,
    settings: ProcessSettings,
    founding: FoundingSettings,
    may_start_alone: bool,
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport>,
    security: Option<Protection>,
    rule: Option<Admission>,
    is_port_private: bool,
}

impl Inherited {
    /// Collects the settings of the first node. `core` does not keep those that are passed separately.
    pub(crate) fn new(
        core: &Core,
        security: Option<Protection>,
        rule: Option<Admission>,
        is_port_private: bool,
    ) -> Inherited {
        Inherited {
            config: core.config.clone(),
            settings: core.joining.settings.clone(),
            founding: core.founding.settings.clone(),
            may_start_alone: core.joining.may_start_alone,
            runtime: core.runtime.clone(),
            transport: core.transport.clone(),
            security,
            rule,
            is_port_private,
        }
    }

    /// Fills in the options of a later node, which joins through the shared port at `address`.
    pub(crate) fn apply(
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
            return Err(JoinError::config(
                option,
                "set on the first node of a `Process`: all its nodes share it",
            ));
        }
        let is_taken = |id: NodeId| running.iter().any(|node| node.node == id);
        if options.id.is_some_and(is_taken) {
            return Err(JoinError::config("node_id", "different for each node of a `Process`"));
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
        options.founding = Some(self.founding);
        options.vote.get_or_insert(self.settings.may_vote);
        options.zone = options.zone.take().or(self.settings.zone);
        options.enforce_health.get_or_insert(self.settings.enforces_health);
        options.has_logged_health_mode = !self.settings.enforces_health;
        options.start_alone.get_or_insert(self.may_start_alone);
        skip::add(&mut options.skip, self.settings.skip);
        options.has_variables = self.settings.has_variables;
        options.skipped_wait = self.settings.skipped_wait;
        options.transport.get_or_insert(self.transport);
        options.runtime.get_or_insert(self.runtime);
        options.security = self.security;
        options.rule = self.rule;
        options.is_port_private = self.is_port_private;
        Ok(())
    }
}
