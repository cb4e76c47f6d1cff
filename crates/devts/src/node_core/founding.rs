//! Decides whether a node may *found* its kind, which means to start it without data.
//!
//! An empty directory cannot be told from a lost or unmounted one, so only the cluster's record or a request
//! permits that. The engine owns the record, and the driver copies each change to [`Founding::file`].

use super::{Core, NotReadyReason};
use crate::data::record_file::RecordFile;
use crate::message::record::Holding;
use crate::queues::command::Command;
use crate::sync::latch::Latch;
use crate::sync::lock;
use crate::text::shell::quote;
use devts_proto::cluster_record::{ClusterRecord, IdState, KindState, MAX_KINDS};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often a node that waits for its data repeats the reason.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of a node that concern founding.
#[derive(Clone, Debug, Default)]
pub(crate) struct FoundingSettings {
    /// Whether the process has no key, and only seed addresses on loopback. Its cluster needs no `init`, and
    /// gets no id.
    pub(crate) is_local: bool,
    /// Whether the process belongs to the first cluster of a simulated world, which needs no `init` either.
    pub(crate) is_first_in_world: bool,
    /// Whether this node, or the first one of its process, has `bootstrap(true)`.
    pub(crate) creates_cluster: bool,
    /// Whether the node has `bootstrap(false)`.
    pub(crate) forbids_new_kind: bool,
    /// Whether the node is the first of its process.
    pub(crate) is_first_node: bool,
    /// The options with which the `devts` command gets access to the cluster, each after a space.
    pub(crate) access: String,
    /// When any node of the process last logged that the cluster has not been created.
    pub(crate) init_hint_at: Arc<Mutex<Option<Duration>>>,
}

/// Why a node must not found its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    NotCreated,
    /// The kind has had data.
    Recorded,
    Forbidden,
    /// The node reaches no majority of the instances. The others may have the kind, and would not learn of
    /// it.
    Alone,
    RecordIsFull,
}

#[derive(Debug)]
pub(crate) struct Founding {
    pub(crate) settings: FoundingSettings,
    pub(crate) file: Arc<RecordFile>,
    holding: Mutex<Holding>,
    /// Whether the program has asked for the kind to be founded, even if it has had data. The request ends
    /// once the node has data, or a later loss would be taken for another first start.
    is_requested: AtomicBool,
    /// Whether dispatch has found no donor, and may not start with the initial state.
    is_waiting: AtomicBool,
    /// Whether `join` has returned during that wait, and the node has not caught up since.
    pub(crate) has_joined_early: AtomicBool,
    /// Set once the `joined` hook has completed.
    pub(crate) has_state: Latch,
}

impl Founding {
    pub(crate) fn new(
        settings: FoundingSettings,
        file: Arc<RecordFile>,
        holding: Holding,
        is_requested: bool,
    ) -> Founding {
        Founding {
            settings,
            file,
            holding: Mutex::new(holding),
            is_requested: AtomicBool::new(is_requested && holding != Holding::Data),
            is_waiting: AtomicBool::new(false),
            has_joined_early: AtomicBool::new(false),
            has_state: Latch::default(),
        }
    }

    pub(crate) fn holding(&self) -> Holding {
        *lock(&self.holding)
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Relaxed)
    }

    pub(crate) fn request(&self) {
        self.is_requested.store(self.holding() != Holding::Data, Relaxed);
    }

    pub(crate) fn end_request(&self) {
        self.is_requested.store(false, Relaxed);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    pub(crate) fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Relaxed);
    }

    /// Returns whether the cluster has to get its id before this node writes any data.
    pub(crate) fn must_create_cluster(&self, record: &ClusterRecord) -> bool {
        let settings = &self.settings;
        // Simulated nodes that start apart merge as those of a laptop do, unless the test creates a cluster.
        let needs_no_id = settings.is_local || (settings.is_first_in_world && !settings.creates_cluster);
        record.id.state == IdState::Draft && !needs_no_id
    }
}

impl Core {
    pub(crate) fn set_holding(&self, holding: Holding) {
        if std::mem::replace(&mut *lock(&self.founding.holding), holding) == holding {
            return;
        }
        if holding == Holding::Data {
            self.founding.end_request();
        }
        self.command(Command::ReviewRecord);
    }

    pub(crate) fn kind_state(&self) -> Option<KindState> {
        self.founding.file.latest().state_of(&self.kind)
    }

    pub(crate) fn may_found(&self) -> bool {
        self.obstacle().is_none()
    }

    fn obstacle(&self) -> Option<Obstacle> {
        let Founding { settings, file, .. } = &self.founding;
        let record = file.latest();
        let needs_no_init = settings.is_local || settings.is_first_in_world || settings.creates_cluster;
        let is_alone = || 2 * self.views.view().instances().len() <= self.config.engine.expect;
        match record.state_of(&self.kind) {
            Some(KindState::Requested | KindState::Restoring) => None,
            None if record.is_full() => Some(Obstacle::RecordIsFull),
            _ if self.joining.may_start_alone && is_alone() => Some(Obstacle::Alone),
            _ if self.founding.is_requested() => None,
            Some(KindState::Founded) => Some(Obstacle::Recorded),
            _ if !record.exists() && (!needs_no_init || settings.forbids_new_kind) => {
                Some(Obstacle::NotCreated)
            }
            _ if settings.forbids_new_kind => Some(Obstacle::Forbidden),
            _ => is_alone().then_some(Obstacle::Alone),
        }
    }

    /// Describes why this node must not found its kind, and what to do.
    pub(crate) fn why_not_founding(&self) -> Option<String> {
        let kind = &self.kind;
        Some(match self.obstacle()? {
            Obstacle::NotCreated => format!(
                "the cluster has not been created, or its data is missing. If this is its first start, run \
                 `{}`. Otherwise, start the instances with their volumes, or restore a backup",
                self.init_command("")
            ),
            Obstacle::Recorded => format!(
                "the data of `{kind}` is missing: the cluster has had it, but no running instance has it. Start \
                 the instances that have it, or restore a backup. To give that data up and start empty, run `{}`",
                self.init_kind_command()
            ),
            Obstacle::Forbidden => format!(
                "`{kind}` has not been created, and `bootstrap(false)` leaves that to an operator. If this node \
                 should start empty, run `{}`",
                self.init_kind_command()
            ),
            Obstacle::Alone => format!(
                "this instance has no data of `{kind}`, and reaches no majority of the instances. Start the \
                 others, or restart this one with its volume"
            ),
            Obstacle::RecordIsFull => format!(
                "cannot add `{kind}`, because the cluster has had {MAX_KINDS} kinds with data, which is the limit"
            ),
        })
    }

    /// Returns whether this node should log `reason` now. All nodes of a process give the same reason until
    /// the cluster is created, so one of them logs it for all.
    pub(crate) fn claim_log_line(&self, reason: &str) -> bool {
        let is_init_hint = self.obstacle() == Some(Obstacle::NotCreated)
            && self.why_not_founding().as_deref() == Some(reason);
        if !is_init_hint {
            return true;
        }
        let now = self.runtime.now();
        let mut logged_at = lock(&self.founding.settings.init_hint_at);
        let is_due = logged_at.is_none_or(|at| now >= at + REPORT_INTERVAL);
        if is_due {
            *logged_at = Some(now);
        }
        is_due
    }

    /// Returns whether this node could serve if it started alone. One that is missing its data would wait.
    pub(crate) fn could_serve_alone(&self) -> bool {
        match self.founding.holding() {
            Holding::Data | Holding::Nothing => true,
            Holding::Blank => false,
            // A store opens its directory only after it has joined.
            Holding::Unknown => self.founding.file.latest().exists(),
        }
    }

    /// Returns the `devts init` command for this instance. Each of the `arguments` follows a space.
    fn init_command(&self, arguments: &str) -> String {
        let address = quote(&self.address().to_string());
        format!("devts init {address}{arguments}{}", self.founding.settings.access)
    }

    pub(crate) fn init_kind_command(&self) -> String {
        self.init_command(&format!(" --kind {}", quote(&self.kind)))
    }

    /// Describes what keeps a node that has had to wait for its data from getting it.
    pub(crate) fn why_waiting(&self) -> Option<String> {
        if self.founding.is_waiting() {
            return self.why_not_founding();
        }
        let refusals = self.awaited.refusals();
        let is_stuck = self.founding.has_joined_early.load(Relaxed) && !refusals.is_empty();
        is_stuck.then(|| format!("no member gives it a state: {}", refusals.join("; ")))
    }

    /// Returns why the record, or the wait for data, keeps this node from serving.
    pub(crate) fn founding_objection(&self) -> Option<NotReadyReason> {
        let founding = &self.founding;
        let kind = &self.kind;
        let reason = match self.kind_state() {
            _ if founding.is_waiting() || founding.has_joined_early.load(Relaxed) => {
                self.why_waiting().unwrap_or_else(|| "it is starting".into())
            }
            _ if founding.holding() == Holding::Nothing => return None,
            Some(KindState::Restoring) => format!(
                "it is being restored. If `devts restore` has failed, repeat it with `--replace`. To give the \
                 restore up and serve the present data, run `{}`",
                self.init_kind_command()
            ),
            // Backups no longer insist on this kind, so new data in it would be at risk.
            Some(KindState::Retired) if founding.holding() == Holding::Data => format!(
                "`{kind}` has been retired. Remove it from the program, or to use its data again, run `{}`",
                self.init_kind_command()
            ),
            _ => return None,
        };
        Some(NotReadyReason::cannot_serve(reason))
    }
}
