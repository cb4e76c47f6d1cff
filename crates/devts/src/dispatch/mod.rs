//! The dispatch task, which owns the user's node and runs its handlers, hooks and closures one at a time. One
//! such execution is called a *turn*.
//!
//! It waits only for the mailbox, for handlers, and for the journal's write buffer to drain. It never waits
//! for the driver, for credit or for a peer, so it cannot deadlock with them.

pub(crate) mod any_node;
mod applying;
mod backlog;
mod backup;
mod built_in;
mod confirmations;
mod encoding;
mod event_types;
mod holding;
mod ignored;
mod replay;
mod run;
mod stop;
mod store;
mod table;
mod traces;
mod transfer;
mod unread;
mod unreadable;

use crate::api::events::Entry;
use crate::api::state_hooks::StateHooks;
use crate::api::turn::{BoxTurn, Turn};
use crate::config::OnPanic;
use crate::data::Recovered;
use crate::event_set::{EventSet, Gap};
use crate::members::member::PeerEvent;
use crate::node_core::join_error::JoinError;
use crate::node_core::turn::{Guarded, TurnMarker, yield_now};
use crate::node_core::{Cause, Core};
use crate::queues::command::{Command, Consumed};
use crate::queues::mailbox::Item;
use crate::queues::outbox::HandledOwn;
use crate::sync::waiters::Woken;
use crate::unread::Unread;
use any_node::AnyNode;
use backlog::ItemBacklog;
use confirmations::HeldQueries;
use devts_proto::sorted::SortedSet;
use devts_proto::{Life, NodeId};
use holding::waits_for_state;
use log::Level;
use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stop::DrainLimit;
use store::Persistence;
use table::{Handler, Targets};
use traces::TraceContexts;
use transfer::{StateRequest, StateTransfer};
use unread::UnreadCheck;
use unreadable::Unreadable;

/// Dispatch yields after this long. It may share a thread with the driver, which has to send heartbeats.
const YIELD_AFTER: Duration = Duration::from_millis(1);
/// Dispatch also yields after handling this many items and calls. The driver can then send the responses in
/// one write, and the callers process them while the next handlers run.
const YIELD_EVERY: usize = 16;
/// Flow control credit is returned to senders in batches of this many bytes. Any value up to a quarter of the
/// smallest receive window would work.
const CREDIT_BATCH: usize = 64 * 1024;
/// After a handler has run for this long, flow control credit is returned immediately instead of being
/// batched, so that the engine sees that the node is making progress.
const SLOW_TURN: Duration = Duration::from_millis(100);

/// The state of the dispatch task.
pub(crate) struct Dispatch {
    node: Box<dyn AnyNode>,
    hooks: StateHooks,
    core: Arc<Core>,
    targets: Targets,
    /// This node's incarnation. `None` until it is a member.
    life: Option<Life>,
    /// Whether the `joined` hook has completed.
    joined: bool,
    /// The events that have been applied to the node's state. Events that this node emitted itself are
    /// normally tracked by the outbox, and appear here only if a restored snapshot contained them.
    event_set: EventSet,
    /// What the state is missing of those events, because another release has written it.
    unread: Unread,
    unread_check: UnreadCheck,
    /// The origins that are not ignored, but whose last events were skipped and are missing from the journal.
    unrecorded: SortedSet<Life>,
    backlog: ItemBacklog,
    /// The runtime's clock, cached after the last turn or mailbox poll.
    now: Duration,
    /// The time at which dispatch last yielded.
    last_yield: Duration,
    /// The number of items and calls handled since the last yield. A node that keeps messaging itself never
    /// finds its mailbox empty, so it has to yield explicitly.
    handled: usize,
    /// The items that were just taken from the mailbox.
    arrived: VecDeque<Item>,
    /// Items that are held back until the node has joined, or has finished waiting for a snapshot.
    held: VecDeque<Item>,
    transfer: StateTransfer,
    held_queries: HeldQueries,
    backups: backup::Backups,
    /// The number of bytes that have been handled, but not yet returned to their senders as credit.
    consumed: Consumed,
    /// Set when dispatch must exit.
    ended: Option<Cause>,
    /// Whether the first `Item::Stop` has arrived.
    stopping: bool,
    drain_limit: DrainLimit,
    /// Whether the `stopping` hook has run.
    has_run_last_hook: bool,
    /// The data recovered from the journal. Taken when it is replayed.
    stored: Option<Recovered>,
    unreadable: Unreadable,
    trace_contexts: TraceContexts,
    persistence: Persistence,
    /// Must be the last field, so that the exit is reported only after all other fields are dropped.
    _end: ReportEnd,
}

/// Reports that dispatch has exited, even after a panic or an abort.
struct ReportEnd(Arc<Core>);

impl Drop for ReportEnd {
    fn drop(&mut self) {
        self.0.drained();
    }
}

impl Dispatch {
    pub(crate) fn new(
        core: Arc<Core>,
        node: Box<dyn AnyNode>,
        (entries, hooks): (Vec<Entry>, StateHooks),
        stored: Option<Recovered>,
    ) -> Dispatch {
        let handlers = entries.into_iter().map(|entry| Handler { name: entry.name, typed: entry.typed });
        Dispatch {
            targets: Targets::new(handlers.collect()),
            hooks,
            node,
            life: None,
            joined: false,
            event_set: EventSet::default(),
            unread: Unread::default(),
            unread_check: UnreadCheck::default(),
            unrecorded: SortedSet::new(),
            backlog: ItemBacklog::default(),
            now: core.runtime.now(),
            last_yield: core.runtime.now(),
            handled: 0,
            arrived: VecDeque::new(),
            held: VecDeque::new(),
            transfer: StateTransfer::new(core.clone()),
            held_queries: HeldQueries::default(),
            backups: backup::Backups::default(),
            consumed: Consumed::default(),
            ended: None,
            stopping: false,
            drain_limit: DrainLimit::default(),
            has_run_last_hook: false,
            stored,
            unreadable: Unreadable::default(),
            trace_contexts: TraceContexts::new(),
            persistence: Persistence::default(),
            _end: ReportEnd(core.clone()),
            core,
        }
    }

    /// Handles mailbox items until the node stops.
    pub(crate) async fn run(mut self) {
        if let Some(stored) = self.stored.take() {
            self.replay_journal(stored).await;
        }
        while self.ended.is_none() {
            if self.must_check_mailbox() {
                let left = self.backlog.bytes();
                let waited = self.core.mailbox.swap(&mut self.arrived, left).await;
                self.now = self.core.runtime.now();
                if waited {
                    (self.handled, self.last_yield) = (0, self.now);
                }
                self.backlog.append(&mut self.arrived, self.now);
            }
            let Some(item) = self.backlog.pop(self.now, &self.core.interests) else { continue };
            self.handled += 1;
            self.begin_item(&item);
            self.take(item).await;
            self.end_item().await;
            // The state is not valid before the join.
            if self.joined {
                // Other tasks may read the state only while a closure that reads it could run too, unless the
                // state is so large that they would wait for seconds.
                let is_readable =
                    (self.held.is_empty() && !self.transfer.awaits_snapshot()) || self.hooks.applies_in_steps;
                self.node.after_turn(is_readable && self.ended.is_none());
            }
            if self.backlog.is_empty() && self.consumed.sum > 0 {
                self.return_credit();
            }
            if self.ended.is_some() {
                break;
            }
            self.answer_state_requests();
            self.answer_applied_queries();
            if self.handled >= YIELD_EVERY || self.now >= self.last_yield + YIELD_AFTER {
                self.yield_now().await;
            }
        }
        if let Some(cause) = self.ended.take() {
            self.core.stop(cause.clone());
            self.core.set_stop_error(cause);
        }
    }

    /// Returns whether the next turn may belong to an item that is still in the mailbox.
    fn must_check_mailbox(&self) -> bool {
        let mailbox = &self.core.mailbox;
        self.backlog.is_empty()
            || mailbox.has_others()
            || (self.backlog.wants_events() && mailbox.has_items())
    }

    /// Yields to other tasks.
    async fn yield_now(&mut self) {
        yield_now(&self.core, self.now >= self.last_yield + YIELD_AFTER).await;
        self.now = self.core.runtime.now();
        (self.handled, self.last_yield) = (0, self.now);
    }

    async fn take(&mut self, item: Item) {
        if waits_for_state(&item) && !self.may_run(&item) {
            return self.hold(item).await;
        }
        match item {
            Item::Joined { life, donors, join } => self.begin(life, donors, *join).await,
            Item::Types { origin, first, entries } => self.learn_types(origin, first, entries),
            Item::StateSchema { of, schema } => self.learn_state_schema(of, &schema).await,
            Item::Rank { of, rank } => self.learn_rank(of, rank),
            Item::UnreadRank { of, rank } => self.learn_unread_rank(of, rank),
            Item::CheckUnread => self.check_unread(),
            Item::Generation { of, generation } => self.learn_generation(of, generation),
            Item::Backup => Box::pin(self.serve_backup_request()).await,
            Item::OwnTypes(entries) => self.learn_own_types(entries),
            Item::Events { origin, first, count, events, via } => {
                self.peer_events((origin, first, count), events, via).await;
            }
            Item::OwnEvents { first, last, events } => self.own_events((first, last), events).await,
            Item::Gap { origin, first, last, may_search } => {
                self.gap(Gap { origin, first, last }, may_search).await
            }
            Item::Skipped { origin, skip } => self.take_skip(origin, skip.take()),
            Item::Forgotten { origin } => self.forget_origin(origin),
            Item::Calls { from, ty, first, more } => self.calls((from, ty), first, more).await,
            Item::Open { from, ty, body, endpoint, cost } => {
                self.open(Some(from), ty, body, endpoint).await;
                self.consumed(from.node, 0, cost);
            }
            Item::OwnOpen { ty, body, endpoint } => self.own_open(ty, body, endpoint).await,
            Item::OwnCall { ty, body, request } => self.own_call(ty, body, request).await,
            Item::Peer(event) => {
                self.peer(event).await;
                self.try_fill_gaps();
            }
            Item::Rejected(rejected) => self.rejected(rejected, false).await,
            Item::Job(job) => self.job(job).await,
            Item::SnapshotRequested { from, request_id, vector, merge, deadline } => {
                self.on_snapshot_request(StateRequest { from, request_id, vector, merge, deadline }).await;
            }
            Item::SnapshotReceived { from, request_id, vector, forgotten, state } => {
                self.on_snapshot_received(from, request_id, vector, &forgotten, state).await
            }
            Item::SnapshotEncoded(encoded) => self.on_snapshot_encoded(encoded),
            Item::SnapshotProgress { from, request_id, received, len } => {
                self.on_snapshot_progress(from, request_id, (received, len));
            }
            Item::SnapshotTimeout { request_id } => self.on_snapshot_timeout(request_id).await,
            Item::SnapshotRefused { from, request_id, why } => {
                self.on_snapshot_refused(from, request_id, why).await
            }
            Item::RetryDonors => self.retry_donors().await,
            Item::CheckStateRequests => {}
            Item::Exchanged => self.exchanged().await,
            Item::Awaited(done) => done.send(!self.fills_gaps_before_return()),
            Item::CaughtUp { round } => self.core.catch_up.complete(round),
            Item::Store => self.store_changes(),
            Item::Stopping => self.prepare_stop().await,
            Item::Stop => self.stop().await,
        }
    }

    /// Drops the bookkeeping of a departed origin that the cluster no longer tracks.
    fn forget_origin(&mut self, origin: Life) {
        if let Some(last) = self.event_set.listed.get(&origin).copied() {
            self.event_set.forget(origin, last);
            self.core.log.iter().for_each(|log| log.record(|records| records.forgotten(origin, last)));
        }
        self.core.log.iter().for_each(|log| log.forget(origin));
        self.targets.forget(origin);
        self.unrecorded.remove(&origin);
        self.core.outcomes.forget(origin);
        self.trace_contexts.retain(|(sender, _), _| *sender != Some(origin));
        self.transfer.forget(origin);
    }

    /// Puts an item into the mailbox after a delay.
    fn push_after(&self, delay: Duration, item: Item) {
        let core = self.core.clone();
        self.core.tasks.spawn(async move {
            core.runtime.sleep(delay).await;
            core.mailbox.push(item);
        });
    }

    // ---- Credit ----

    fn consumed(&mut self, via: NodeId, events: usize, calls: usize) {
        self.consumed.add(via, events, calls);
        if self.consumed.sum >= CREDIT_BATCH || self.now >= self.last_yield + SLOW_TURN {
            self.return_credit();
        }
    }

    fn return_credit(&mut self) {
        let wakes = self.core.outbox().return_credit(&mut self.consumed);
        if wakes {
            self.core.driver.wake();
        }
    }

    fn release_own(&mut self, own: HandledOwn) {
        let woken: Woken = self.core.outbox().release_own(own);
        woken.wake();
    }

    // ---- Hooks and closures ----

    /// Runs a hook or closure. Its context reports `from` as the sender, or this node if `from` is `None`.
    /// Returns `None` if the hook or closure panicked.
    async fn turn<T>(
        &mut self,
        from: Option<Life>,
        name: &'static str,
        turn: impl for<'a> FnOnce(&'a mut dyn AnyNode) -> BoxTurn<'a, T>,
    ) -> Option<T> {
        let me = self.life.unwrap_or(Life { node: self.core.node, boot: 0 });
        *self.node.turn() = Turn::new(from.unwrap_or(me));
        self.persistence.may_change = true;
        self.core.turn_counter.beat();
        self.core.turn_counter.set(Some(name.into()));
        let mark = TurnMarker::new(&self.core);
        let future = turn(&mut *self.node);
        let result = Guarded::new(&self.core, &mut self.now, (name, mark), future).await;
        self.finish_turn(result)
    }

    /// Unwraps the result of a hook or closure. If it panicked, applies the node's panic policy and returns
    /// `None`.
    fn finish_turn<T>(&mut self, result: Result<T, String>) -> Option<T> {
        self.core.turn_counter.set(None);
        match result {
            Ok(value) => Some(value),
            Err(text) => {
                self.panicked(&text);
                None
            }
        }
    }

    fn panicked(&mut self, text: &str) {
        self.core.counted().panicked += 1;
        self.core.log_problem(Level::Error, "devts::node", "panicked", format!("a turn panicked: {text}"));
        if self.core.on_panic == OnPanic::Stop {
            self.ended = Some(Cause::Panicked(text.to_string()));
        }
    }

    async fn peer(&mut self, event: PeerEvent) {
        self.turn(None, "Node::peer", |node| node.peer(event)).await;
    }

    /// Runs the `rejected` hook. `is_expected_rejection` marks an expected rejection that should not be
    /// logged as a warning.
    async fn rejected(&mut self, rejected: crate::message::rejected::Rejected, is_expected_rejection: bool) {
        self.core.log_line(Level::Debug, "devts::node", &rejected);
        self.turn(None, "Node::rejected", |node| {
            node.turn().is_expected_rejection = is_expected_rejection;
            node.rejected(rejected)
        })
        .await;
    }

    async fn job(&mut self, job: Box<dyn Any + Send>) {
        self.turn(None, "with or call", |node| node.job(job)).await;
    }

    /// Runs the `joined` hook, and announces this node as ready.
    async fn enter(&mut self) {
        match self.turn(None, "Node::joined", |node| node.joined()).await {
            Some(Ok(())) => {
                self.joined = true;
                self.note_initial_state();
                self.note_age_of_state();
                self.core.command(Command::SetReady);
                self.core.joined(Ok(()));
                self.release();
            }
            Some(Err(error)) => {
                self.core.joined(Err(JoinError::of_hook(error)));
                self.ended = Some(Cause::Requested);
            }
            None => {
                let text = "the `joined` hook panicked";
                self.core.joined(Err(JoinError::Hook(crate::error::Error::msg(text))));
                self.ended.get_or_insert(Cause::Requested);
            }
        }
    }
}
