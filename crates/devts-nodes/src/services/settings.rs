//! The settings that apply to every node of [`Services`](super::Services), including later maps.

use crate::kv::config::KvConfig;
use devts::{Builder, Config, Node, Process};
use std::time::Duration;

/// A value that is `None` is inherited from the process.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) config: Option<Config>,
    pub(super) remove_after: Option<Duration>,
    pub(super) join_timeout: Option<Duration>,
    pub(super) expect: Option<usize>,
    pub(super) bootstrap: Option<bool>,
    pub(super) start_alone: Option<bool>,
    pub(super) vote: Option<bool>,
    pub(super) zone: Option<String>,
    pub(super) enforce_health: Option<bool>,
    pub(super) skip: Vec<u64>,
    pub(super) kv: KvConfig,
}

impl Settings {
    /// Returns the builder of a node with these settings.
    ///
    /// Each node gets them explicitly. A node inherits only from the first node of its process, which may be
    /// one of the user's.
    pub(super) fn join<N: Node>(&self, process: &Process, node: N) -> Builder<N> {
        // The configuration is first, because it would replace an earlier timeout.
        let builder = set(process.join(node), Builder::config, self.config.clone());
        let builder = set(builder, Builder::remove_after, self.remove_after);
        let builder = set(builder, Builder::timeout, self.join_timeout);
        let builder = set(builder, Builder::expect, self.expect);
        let builder = set(builder, Builder::bootstrap, self.bootstrap);
        let builder = set(builder, Builder::vote, self.vote);
        let builder = set(builder, Builder::zone, self.zone.clone());
        let builder = set(builder, Builder::enforce_health, self.enforce_health);
        let builder = builder.skip_commands(self.skip.clone());
        set(builder, Builder::start_alone, self.start_alone)
    }
}

fn set<B, T>(builder: B, option: fn(B, T) -> B, value: Option<T>) -> B {
    match value {
        Some(value) => option(builder, value),
        None => builder,
    }
}
