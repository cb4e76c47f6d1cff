//! The options that a [`Builder`](super::builder::Builder) collects, and their validation.

use crate::api::setting::Setting;
use crate::api::state_hooks::StateHooks;
use crate::config::{Config, ConfigError, MinorityRule, OnMinority, OnPanic};
use crate::data::Owner;
use crate::diagnostics::monitor::{NoopObserver, Observer};
use crate::driver::links::port::Port;
use crate::members::info::{InfoError, Published};
use crate::members::kind::{self, KindTag};
use crate::members::origins::Origins;
use crate::node_core::founding::FoundingSettings;
use crate::node_core::join_error::JoinError;
use crate::node_core::joining::ProcessSettings;
use crate::secure::Protection;
use crate::start::admission::Admission;
use crate::start::unjoined::Unjoined;
use crate::text::address;
use devts_proto::NodeId;
use devts_proto::claim::GUEST;
use devts_rt::{Runtime, Transport};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Describes what [`is_valid_zone`] accepts.
pub(crate) const ZONE_FORMAT: &str = "a name of 1 to 64 bytes, such as `eu-west-1a`";

pub(crate) fn is_valid_zone(zone: &str) -> bool {
    (1..=64).contains(&zone.len()) && !zone.contains(char::is_control)
}

/// The part of a [`Builder`] that does not depend on the node's type.
pub(crate) struct Options {
    /// Includes the name once the builder is awaited.
    pub(crate) kind: String,
    pub(crate) name: Option<String>,
    pub(crate) events_from: Option<Vec<String>>,
    /// The node type's `EVENTS_FROM`.
    pub(crate) default_events_from: Option<&'static [&'static str]>,
    pub(crate) seeds: Vec<String>,
    pub(crate) must_join: bool,
    pub(crate) cluster: Option<String>,
    pub(crate) expect: Option<usize>,
    pub(crate) bootstrap: Option<bool>,
    /// What a later node inherits in this respect from the first node of its `Process`.
    pub(crate) founding: Option<FoundingSettings>,
    /// The data directory of the node's process.
    pub(crate) process_data: Option<PathBuf>,
    pub(crate) start_alone: Option<bool>,
    pub(crate) vote: Option<bool>,
    pub(crate) zone: Option<String>,
    pub(crate) enforce_health: Option<bool>,
    /// Whether the first node of this node's `Process` has logged that health is only reported.
    pub(crate) has_logged_health_mode: bool,
    pub(crate) skip: Vec<u64>,
    /// Whether the node's process was configured from variables.
    pub(crate) has_variables: bool,
    /// See [`ProcessSettings::skipped_wait`].
    pub(crate) skipped_wait: Option<Range<Duration>>,
    pub(crate) remove_after: Option<Duration>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) on_minority: Option<OnMinority>,
    pub(crate) id: Option<NodeId>,
    /// `None` for a free port on loopback.
    pub(crate) bind: Option<String>,
    pub(crate) advertise: Option<String>,
    /// The port that the node shares with the other nodes of its `Process`.
    pub(crate) port: Option<Arc<Port>>,
    /// Whether that port [admits no other program](super::private_port).
    pub(crate) is_port_private: bool,
    /// Shared with the node's `Process`, if it has one.
    pub(crate) unjoined: Arc<Unjoined>,
    pub(crate) config: Config,
    /// Whether the user has replaced `config`, so that it is not inherited within a `Process`.
    pub(crate) has_own_config: bool,
    pub(crate) runtime: Option<Arc<dyn Runtime>>,
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) security: Option<Protection>,
    pub(crate) rule: Option<Admission>,
    pub(crate) info: Result<Published, InfoError>,
    pub(crate) on_panic: OnPanic,
    pub(crate) data: Option<PathBuf>,
    pub(crate) id_directory: Option<PathBuf>,
    pub(crate) monitor: Arc<dyn Observer>,
}

impl Options {
    pub(super) fn new(seeds: Vec<String>, kind: String) -> Options {
        Options {
            kind,
            name: None,
            events_from: None,
            default_events_from: None,
            seeds,
            must_join: false,
            cluster: None,
            expect: None,
            bootstrap: None,
            founding: None,
            process_data: None,
            skip: Vec::new(),
            has_variables: false,
            skipped_wait: None,
            start_alone: None,
            vote: None,
            zone: None,
            enforce_health: None,
            has_logged_health_mode: false,
            remove_after: None,
            timeout: None,
            on_minority: None,
            id: None,
            bind: None,
            advertise: None,
            port: None,
            is_port_private: false,
            unjoined: Arc::default(),
            config: Config::default(),
            has_own_config: false,
            runtime: None,
            transport: None,
            security: None,
            rule: None,
            info: Ok(Published::default()),
            on_panic: OnPanic::default(),
            data: None,
            id_directory: None,
            monitor: Arc::new(NoopObserver),
        }
    }

    /// Makes the node's name a part of its kind.
    pub(super) fn append_name(&mut self) -> Result<(), JoinError> {
        let Some(name) = &self.name else { return Ok(()) };
        if self.kind == GUEST {
            return Err(JoinError::config("name", "omitted for a guest, which replicates nothing"));
        }
        if !kind::is_valid_name(name) {
            let must = format!("1 to 64 ASCII letters, digits, `_`, `.` or `-`, and it is {name:?}");
            return Err(JoinError::config("name", must));
        }
        self.kind = kind::named(&self.kind, name);
        Ok(())
    }

    pub(super) fn may_start_alone(&self) -> bool {
        self.start_alone == Some(true)
    }

    pub(super) fn minority_rule(&self, hooks: &StateHooks) -> MinorityRule {
        // Once both sides of a partition have outrun the event history, only `merge` can reconcile their
        // states, and a state on disk outlasts every restart. Of two nodes, neither would be a majority.
        let may_diverge = self.data.is_some() && !hooks.merge;
        let has_majority_to_lose = self.config.engine.expect >= 3;
        match self.on_minority {
            Some(OnMinority::Stop) => MinorityRule::Stop,
            None if may_diverge && has_majority_to_lose => MinorityRule::StopIfLost,
            Some(OnMinority::Continue) | None => MinorityRule::Continue,
        }
    }

    pub(super) fn process_settings(&self) -> ProcessSettings {
        ProcessSettings {
            may_vote: self.vote.unwrap_or(true),
            zone: self.zone.clone(),
            enforces_health: self.enforce_health.unwrap_or(true),
            skip: self.skip.clone(),
            has_variables: self.has_variables,
            skipped_wait: self.skipped_wait.clone(),
        }
    }

    /// Returns the table in which the node decides whose events it takes.
    pub(super) fn origins(&self) -> Origins {
        let own = if self.name.is_some() { KindTag::named(&self.kind) } else { KindTag::unnamed(&self.kind) };
        let listed =
            self.events_from.as_ref().map(|kinds| kinds.iter().map(String::as_str).collect::<Vec<_>>());
        Origins::new(own, listed.as_deref().or(self.default_events_from))
    }
}

/// Copies the builder options that override settings into the `Config`, and validates the result.
///
/// An error names the builder method if the user set the value that way, and the `Config` field otherwise.
pub(super) fn apply_overrides(options: &mut Options) -> Result<(), ConfigError> {
    let config = &mut options.config;
    let mut overrides = Vec::new();
    if let Some(name) = options.cluster.take() {
        config.engine.cluster = name;
        overrides.push(("engine.cluster", "cluster", "at most 255 bytes long".into()));
    }
    if let Some(nodes) = options.expect {
        config.engine.expect = nodes;
        overrides.push(("engine.expect", "expect", format!("at most {}", config.engine.max_members)));
    }
    if let Some(silence) = options.remove_after {
        config.engine.silent_after = silence;
        let must =
            format!("longer than {:?} (`engine.redial_after`), at most 1 h", config.engine.redial_after);
        overrides.push(("engine.silent_after", "remove_after", must));
    }
    if let Some(timeout) = options.timeout {
        config.join_timeout = timeout;
        overrides.push(("join_timeout", "timeout", "above zero".into()));
    }
    config.validate().map_err(|error| {
        let typed = overrides.into_iter().find(|(field, ..)| *field == error.field);
        typed.map_or(error, |(_, option, must)| ConfigError { field: option.into(), must })
    })
}

/// Validates the options that can be checked without I/O.
pub(super) fn check(options: &Options, hooks: &StateHooks) -> Result<(), JoinError> {
    if !(1..=255).contains(&options.kind.len()) {
        return Err(JoinError::Kind { kind: options.kind.clone() });
    }
    if options.on_minority == Some(OnMinority::Stop) && options.config.engine.expect == 0 {
        let must = "the number of nodes, for `OnMinority::Stop`";
        return Err(JoinError::config("expect", must));
    }
    if options.on_minority == Some(OnMinority::Stop) && options.may_start_alone() {
        let setting = Setting::StartAlone.name(options.has_variables);
        let must = format!("`Continue` for a node that may start alone ({setting})");
        return Err(JoinError::config("on_minority", must));
    }
    if let Some(zone) = options.zone.as_ref().filter(|zone| !is_valid_zone(zone)) {
        return Err(JoinError::config("zone", format!("{ZONE_FORMAT}, and it is {zone:?}")));
    }
    if let Err(error) = &options.info {
        return Err(JoinError::Info(error.clone()));
    }
    for (option, path) in [("data", &options.data), ("keep_id", &options.id_directory)] {
        if path.as_ref().is_some_and(|path| path.as_os_str().is_empty()) {
            return Err(JoinError::config(option, "the path of a directory, and it is empty"));
        }
    }
    if options.data.is_some() && options.id_directory.is_some() {
        return Err(JoinError::config("keep_id", "omitted for a node with `data`, which keeps the id too"));
    }
    if options.data.is_some() && !(hooks.snapshot && hooks.restore) {
        let must = "given to a node with `#[snapshot]` and `#[restore]`; to store only the id, use `keep_id`";
        return Err(JoinError::config("data", must));
    }
    Ok(())
}

/// Returns the owner that the data directory must match.
pub(super) fn owner(options: &Options) -> Owner {
    Owner { cluster: options.config.engine.cluster.clone(), kind: options.kind.clone(), node: options.id }
}

/// Normalises the seed addresses to `host:port`. With `must_join`, there must be at least one.
pub(super) fn seeds(options: &Options) -> Result<Vec<String>, JoinError> {
    let fault = |address: &str| JoinError::Address { what: "seeds", address: address.into(), source: None };
    if options.must_join && options.seeds.is_empty() {
        return Err(fault(""));
    }
    options.seeds.iter().map(|seed| address::seed(seed).map_err(|_| fault(seed))).collect()
}
