//! [`Core`], the state shared by the tasks and callers of a node. [`lifecycle`] tracks the node from join to
//! stop, and [`outgoing`] puts its events and calls into the outbox.

pub(crate) mod addresses;
mod between_steps;
mod catch_up;
mod condition;
mod driver_waker;
pub(crate) mod founding;
pub(crate) mod grace;
pub(crate) mod join_error;
pub(crate) mod joining;
mod journal;
pub(crate) mod latecomers;
mod lifecycle;
mod logs;
pub(crate) mod lookups;
mod metrics;
pub(crate) mod outcomes;
pub(crate) mod outgoing;
pub(crate) mod overload;
pub(crate) mod rounds;
pub(crate) mod seed_fault;
pub(crate) mod stop_deadline;
mod stop_guards;
pub(crate) mod tasks;
pub(crate) mod turn;
mod usage;

use crate::config::{Config, MinorityRule, OnPanic};
use crate::data::log::{Log, Mode};
use crate::diagnostics::awaited::Awaited;
use crate::diagnostics::logging::lines::Lines;
use crate::diagnostics::logging::problems::Problems;
use crate::diagnostics::monitor::Observer;
use crate::diagnostics::names::Names;
use crate::diagnostics::remote::HandledEvent;
use crate::diagnostics::stats::TurnCounter;
use crate::members::info::Infos;
use crate::members::origins::Origins;
use crate::members::picks::Picks;
use crate::members::views::Views;
use crate::node_core::addresses::Addresses;
use crate::node_core::between_steps::BetweenSteps;
use crate::node_core::catch_up::CatchUp;
use crate::node_core::condition::Condition;
use crate::node_core::driver_waker::DriverWaker;
use crate::node_core::founding::Founding;
use crate::node_core::joining::JoinState;
use crate::node_core::lifecycle::Lifecycle;
use crate::node_core::lookups::Lookups;
use crate::node_core::metrics::Metrics;
use crate::node_core::outcomes::Outcomes;
use crate::node_core::overload::Overloads;
use crate::node_core::rounds::Rounds;
use crate::node_core::tasks::Tasks;
use crate::queues::command::Command;
use crate::queues::interests::Interests;
use crate::queues::mailbox::Mailbox;
use crate::queues::messages::MessageSchemas;
use crate::queues::outbox::{Bounds, Gate, Outbox};
use crate::queues::report::Report;
use crate::queues::subscribers::Subscribers;
use crate::sync::latch::Latch;
use crate::sync::lock;
use crate::sync::oneshot::Sender;
use devts_proto::engine::Interest;
use devts_proto::sorted::SortedMap;
use devts_proto::{NodeId, RequestId};
use devts_rt::{BoxFuture, Runtime, Transport};
use futures_util::future::AbortHandle;
use std::any::{Any, TypeId};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub(crate) use lifecycle::{Cause, NotReadyReason};

/// The extra outbox capacity for handlers, hooks and closures, which cannot wait for capacity and get `Full`
/// instead.
pub(crate) const TURN_EXTRA: usize = 1 << 20;

/// The shared state of one node.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) node: NodeId,
    pub(crate) addresses: Addresses,
    pub(crate) joining: JoinState,
    pub(crate) founding: Founding,
    /// Set by `Cluster::mark_not_ready` and `Cluster::mark_degraded`.
    pub(crate) not_ready_reason: Mutex<Option<NotReadyReason>>,
    pub(crate) condition: Condition,
    /// The values of `toolkit::extension`.
    pub(crate) extensions: Mutex<SortedMap<TypeId, Arc<dyn Any + Send + Sync>>>,
    pub(crate) kind: String,
    pub(crate) origins: Origins,
    pub(crate) config: Config,
    pub(crate) on_panic: OnPanic,
    pub(crate) minority_rule: MinorityRule,
    /// Whether the node has a `restore` or `merge` hook, and so a replicated state.
    pub(crate) accepts_snapshots: bool,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) lookups: Lookups,
    pub(crate) mailbox: Mailbox,
    pub(crate) interests: Interests,
    /// The waker of the driver.
    pub(crate) driver: DriverWaker,
    pub(crate) views: Arc<Views>,
    pub(crate) messages: MessageSchemas,
    pub(crate) subscribers: Subscribers,
    /// Set once no turn will run any more.
    pub(crate) turns_ended: Latch,
    /// Set when the server of the node's process gets its shutdown signal.
    pub(crate) server_signalled: Latch,
    /// Set when open subscriptions may be keeping the server of the node's process from exiting.
    pub(crate) subscriptions_closed: Latch,
    pub(crate) infos: Arc<Infos>,
    /// The events that this node handles.
    pub(crate) handled: Vec<HandledEvent>,
    pub(crate) tasks: Tasks,
    /// The tasks that close streams. They outlast the others, so that peers receive the node's last bytes.
    pub(crate) closing_streams: Tasks,
    pub(crate) problems: Problems,
    pub(crate) lines: Lines,
    pub(crate) turn_counter: TurnCounter,
    pub(crate) awaited: Awaited,
    pub(crate) between_steps: BetweenSteps,
    pub(crate) catch_up: CatchUp,
    pub(crate) outcomes: Outcomes,
    pub(crate) rounds: Mutex<Rounds>,
    pub(crate) monitor: Arc<dyn Observer>,
    pub(crate) metrics: Metrics,
    outbox: Mutex<Outbox>,
    overloads: Mutex<Overloads>,
    reports: Mutex<Vec<Report>>,
    lifecycle: Mutex<Lifecycle>,
    /// Whether `lifecycle` is past its running stage. Every shared read checks this, so it takes no lock.
    is_stopping: AtomicBool,
    /// Whether all state changes come from events, so that replay fully rebuilds the state.
    pub(crate) event_sourced: AtomicBool,
    /// The wall-clock time that the journal has for the events that are being replayed.
    pub(crate) replayed_time: Mutex<Option<Duration>>,
    /// Set once the default of `Node::rejected` has run, which shows that the node does not override it.
    pub(crate) has_default_rejected_hook: AtomicBool,
    calls: AtomicU64,
    pub(crate) picks: Picks,
    /// The number of pending requests from this node to itself.
    own_requests: AtomicUsize,
    /// The journal's write buffer, if the node has a data directory.
    pub(crate) log: Option<Arc<Log>>,
}

/// Counts a pending request from this node to itself until it is dropped.
#[derive(Debug)]
pub(crate) struct OwnRequest {
    core: Arc<Core>,
    id: RequestId,
}

impl OwnRequest {
    pub(crate) fn new(core: &Arc<Core>, call: u64) -> OwnRequest {
        core.own_requests.fetch_add(1, Relaxed);
        OwnRequest { core: core.clone(), id: RequestId(call) }
    }

    pub(crate) fn leave_behind(&self) {
        self.core.interests.set(None, self.id, Interest::Straggler);
    }
}

impl Drop for OwnRequest {
    fn drop(&mut self) {
        let core = &self.core;
        core.interests.remove(None, self.id);
        if core.own_requests.fetch_sub(1, Relaxed) == 1 && core.is_stopping() {
            core.driver.wake();
        }
    }
}

/// The arguments of [`Core::new`].
pub(crate) struct Parts {
    pub(crate) node: NodeId,
    pub(crate) addresses: Addresses,
    pub(crate) joining: JoinState,
    pub(crate) founding: Founding,
    pub(crate) kind: String,
    pub(crate) origins: Origins,
    pub(crate) config: Config,
    pub(crate) on_panic: OnPanic,
    pub(crate) minority_rule: MinorityRule,
    /// Whether the node has a `restore` or `merge` hook, and so a replicated state.
    pub(crate) accepts_snapshots: bool,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) monitor: Arc<dyn Observer>,
    pub(crate) log: Option<Arc<Log>>,
    pub(crate) handled: Vec<HandledEvent>,
}

/// Formats the node's name for log lines, since a process can run several nodes.
impl fmt::Display for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", Names::among([]).of(self.node))
    }
}

impl Core {
    pub(crate) fn new(parts: Parts) -> Core {
        let soft = parts.config.outgoing;
        let bounds = Bounds { soft, hard: soft + TURN_EXTRA, message: parts.config.engine.max_message };
        Core {
            node: parts.node,
            addresses: parts.addresses,
            joining: parts.joining,
            founding: parts.founding,
            not_ready_reason: Mutex::new(None),
            condition: Condition::default(),
            extensions: Mutex::default(),
            kind: parts.kind,
            origins: parts.origins,
            on_panic: parts.on_panic,
            minority_rule: parts.minority_rule,
            accepts_snapshots: parts.accepts_snapshots,
            transport: parts.transport,
            lookups: Lookups::default(),
            mailbox: Mailbox::default(),
            interests: Interests::default(),
            driver: DriverWaker::default(),
            views: Views::new(),
            messages: MessageSchemas::default(),
            subscribers: Subscribers::default(),
            turns_ended: Latch::default(),
            server_signalled: Latch::default(),
            subscriptions_closed: Latch::default(),
            infos: Arc::default(),
            handled: parts.handled,
            tasks: Tasks::new(parts.runtime.clone()),
            closing_streams: Tasks::new(parts.runtime.clone()),
            problems: Problems::default(),
            lines: Lines::default(),
            turn_counter: TurnCounter::default(),
            awaited: Awaited::default(),
            between_steps: BetweenSteps::default(),
            catch_up: CatchUp::default(),
            outcomes: Outcomes::default(),
            rounds: Mutex::default(),
            monitor: parts.monitor,
            metrics: Metrics::new(),
            outbox: Mutex::new(Outbox::new(bounds)),
            overloads: Mutex::default(),
            reports: Mutex::default(),
            lifecycle: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            event_sourced: AtomicBool::new(false),
            replayed_time: Mutex::default(),
            has_default_rejected_hook: AtomicBool::new(false),
            calls: AtomicU64::new(0),
            picks: Picks::default(),
            own_requests: AtomicUsize::new(0),
            log: parts.log,
            runtime: parts.runtime,
            config: parts.config,
        }
    }

    pub(crate) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        lock(&self.outbox)
    }

    /// Returns whether the node is replaying its journal. Side effects are suppressed, because the previous
    /// process has already caused them.
    pub(crate) fn is_replay(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.mode() == Mode::Replay)
    }

    /// Returns whether the node cannot emit events because its disk is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.mode() == Mode::Full)
    }

    /// Spawns a task on behalf of a handler, hook or closure. Does nothing during replay.
    pub(crate) fn spawn(self: &Arc<Core>, future: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.spawn_with(|_| future)
    }

    /// Like [`Core::spawn`], but passes the task its own abort handle.
    pub(crate) fn spawn_with<F>(self: &Arc<Core>, future: impl FnOnce(AbortHandle) -> F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(Box::new(|handle| Box::pin(future(handle))))
    }

    fn spawn_boxed(
        self: &Arc<Core>,
        future: Box<dyn FnOnce(AbortHandle) -> BoxFuture<()> + '_>,
    ) -> AbortHandle {
        if self.is_replay() {
            return AbortHandle::new_pair().0;
        }
        self.tasks.spawn_with(|task, handle| turn::as_task(self.clone(), task, future(handle)))
    }

    /// Waits until every event emitted so far is durable. Returns `true` immediately without a journal, and
    /// `false` if the disk has failed.
    pub(crate) async fn synced(&self) -> bool {
        match &self.log {
            Some(log) => log.synced().await,
            None => true,
        }
    }

    /// Sends the result that [`Core::synced`] would have.
    pub(crate) fn send_when_synced(&self, sender: Sender<bool>) {
        match &self.log {
            Some(log) => log.send_when_synced(sender),
            None => sender.send(true),
        }
    }

    /// Like [`Core::synced`], but does not wait for events whose fsync is deferred.
    pub(crate) async fn undeferred_synced(&self) -> bool {
        match &self.log {
            Some(log) => log.undeferred_synced().await,
            None => true,
        }
    }

    /// Queues a command.
    pub(crate) fn command(&self, command: Command) {
        let is_first = self.outbox().push(command);
        self.driver.queued(is_first);
    }

    /// Queues a command and wakes the driver immediately, because the caller may block its thread until the
    /// response arrives.
    pub(crate) fn command_now(&self, command: Command) {
        self.command(command);
        self.driver.release();
    }

    /// Opens or closes a gate of the outbox. While a gate is closed, emitters other than handlers, hooks and
    /// closures wait.
    pub(crate) fn set_gate(&self, gate: Gate, closed: bool) {
        let woken = self.outbox().set_gate(gate, closed);
        woken.wake();
    }

    /// Allocates the id of a request.
    pub(crate) fn next_call(&self) -> u64 {
        self.calls.fetch_add(1, Relaxed)
    }

    /// Returns whether a request from this node to itself is pending.
    pub(crate) fn has_own_requests(&self) -> bool {
        self.own_requests.load(Relaxed) > 0
    }

    /// Returns whether the caller is a handler, hook or closure of this node. Such a caller must never wait
    /// for capacity.
    #[inline]
    pub(crate) fn in_turn(&self) -> bool {
        turn::current(self).is_some()
    }

    /// Sends a report to the driver. Drops it and returns `false` if too many are queued.
    pub(crate) fn report(&self, report: Report) -> bool {
        let mut reports = lock(&self.reports);
        if reports.len() >= self.config.connections {
            return false;
        }
        reports.push(report);
        drop(reports);
        self.driver.wake();
        true
    }

    /// Sends a report to the driver even if the queue is full. Use this for small reports that must not be
    /// lost.
    pub(crate) fn report_always(&self, report: Report) {
        lock(&self.reports).push(report);
        self.driver.wake();
    }

    /// Takes all reports.
    pub(crate) fn take_reports(&self, taken: &mut Vec<Report>) {
        std::mem::swap(&mut *lock(&self.reports), taken);
    }
}
