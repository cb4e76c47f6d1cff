//! The dispatch task, which owns the user's node and runs its handlers, hooks and closures one at a time. One
//! such execution is called a *turn*.
//!
//! It waits only for the mailbox, for handlers, and for the journal's write buffer to drain. It never waits
//! for the driver, for credit or for a peer, so it cannot deadlock with them.

pub(crate) mod any_node;
mod applied;
mod applying;
mod backup;
mod built_in;
mod change_detector;
mod confirmations;
mod direct_changes;
mod encoding;
mod event_types;
mod holding;
mod replay;
mod run;
mod scheduler;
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
use crate::event_set::Gap;
use crate::members::member::PeerEvent;
use crate::node_core::join_error::JoinError;
use crate::node_core::turn::TurnMarker;
use crate::node_core::{Cause, Core};
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::queues::outbox::{Gate, HandledOwn};
use crate::sync::waiters::Woken;
use crate::unread::Unread;
use any_node::AnyNode;
use applied::AppliedEvents;
use change_detector::ChangeDetector;
use confirmations::HeldQueries;
use devts_proto::Life;
use holding::waits_for_state;
use log::Level;
use scheduler::TurnScheduler;
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use stop::StopProgress;
use store::Persistence;
use table::{Handler, Targets};
use traces::TraceContexts;
use transfer::{StateRequest, StateTransfer};
use unread::UnreadCheck;
use unreadable::Unreadable;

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
    /// The events that have been applied to the node's state.
    event_set: AppliedEvents,
    /// What the state is missing of those events, because another release has written it.
    unread: Unread,
    unread_check: UnreadCheck,
    scheduler: TurnScheduler,
    transfer: StateTransfer,
    held_queries: HeldQueries,
    backups: backup::Backups,
    /// Set when dispatch must exit.
    ended: Option<Cause>,
    stop_progress: StopProgress,
    unreadable: Unreadable,
    trace_contexts: TraceContexts,
    persistence: Persistence,
    /// Unlike the detector in `persistence`, it keeps its baseline across a turn that emits an event.
    direct_changes: ChangeDetector,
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
    ) -> Dispatch {
        let handlers = entries.into_iter().map(|entry| Handler { name: entry.name, typed: entry.typed });
        Dispatch {
            targets: Targets::new(handlers.collect()),
            hooks,
            node,
            life: None,
            joined: false,
            event_set: AppliedEvents::default(),
            unread: Unread::default(),
            unread_check: UnreadCheck::default(),
            scheduler: TurnScheduler::new(&core),
            transfer: StateTransfer::new(core.clone()),
            held_queries: HeldQueries::default(),
            backups: backup::Backups::default(),
            ended: None,
            stop_progress: StopProgress::default(),
            unreadable: Unreadable::default(),
            trace_contexts: TraceContexts::new(),
            persistence: Persistence::default(),
            direct_changes: ChangeDetector::default(),
            _end: ReportEnd(core.clone()),
            core,
        }
    }

    /// Replays the data that was recovered from the journal, and handles mailbox items until the node stops.
    pub(crate) async fn run(mut self, stored: Option<Recovered>) {
        if let Some(stored) = stored {
            self.replay_journal(stored).await;
        }
        while self.ended.is_none() {
            if self.scheduler.must_check(&self.core.mailbox) {
                let waited = self.scheduler.fetch(&self.core.mailbox).await;
                self.scheduler.admit(&self.core, waited);
            }
            let Some(item) = self.scheduler.next_item(&self.core.interests) else { continue };
            self.begin_item(&item);
            self.take(item).await;
            self.end_item().await;
            // The state is not valid before the join.
            if self.joined {
                // Other tasks may read the state only while a closure that reads it could run too, unless the
                // state is so large that they would wait for seconds.
                let is_readable = (!self.scheduler.holds_items() && !self.transfer.awaits_snapshot())
                    || self.hooks.applies_in_steps;
                self.node.after_turn(is_readable && self.ended.is_none());
            }
            self.scheduler.return_credit_if_idle(&self.core);
            if self.ended.is_some() {
                break;
            }
            self.answer_state_requests();
            self.answer_applied_queries();
            if self.scheduler.has_handled_enough() || self.scheduler.is_out_of_time() {
                self.scheduler.yield_now(&self.core).await;
            }
        }
        if let Some(cause) = self.ended.take() {
            self.core.stop(cause.clone());
            self.core.set_stop_error(cause);
        }
    }

    async fn take(&mut self, item: Item) {
        if waits_for_state(&item) && !self.may_run(&item) {
            return self.hold(item).await;
        }
        if item.is_call() {
            self.direct_changes.note_turn();
        }
        match item {
            Item::Joined { life, donors, join } => self.begin(life, donors, *join).await,
            Item::Types { origin, first, entries } => self.learn_types(origin, first, entries),
            Item::StateSchema { of, schema } => self.learn_state_schema(of, &schema).await,
            Item::Rank { of, rank } => self.learn_rank(of, rank),
            Item::UnreadRank { of, rank } => self.learn_unread_rank(of, rank),
            Item::CheckUnread => self.check_unread(),
            Item::Generation { of, generation } => self.learn_generation(of, generation),
            Item::Lineages { of, lineages } => self.learn_lineages(of, lineages),
            Item::CheckLineages => Box::pin(self.check_lineages()).await,
            Item::Backup => Box::pin(self.serve_backup_request()).await,
            Item::OwnTypes(entries) => self.learn_own_types(entries),
            Item::Events { origin, first, count, events, via } => {
                self.peer_events((origin, first, count), events, via).await;
            }
            Item::OwnEvents { first, last, events } => self.own_events((first, last), events).await,
            Item::Gap { origin, first, last, may_search } => {
                self.gap(Gap { origin, first, last }, may_search).await
            }
            Item::Skipped { origin, skip } => self.event_set.take_skip(&self.core, origin, skip.take()),
            Item::Forgotten { origin } => self.forget_origin(origin),
            Item::Calls { from, ty, first, more } => self.calls((from, ty), first, more).await,
            Item::Open { from, ty, body, endpoint, cost } => {
                self.open(Some(from), ty, body, endpoint).await;
                self.scheduler.consumed(&self.core, from.node, 0, cost);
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
            Item::ReviewWait => self.review_wait().await,
            Item::Awaited(done) => done.send(!self.fills_gaps_before_return()),
            Item::CaughtUp { round } => self.core.catch_up.complete(round),
            Item::Store => self.store_changes(),
            Item::Stopping => self.prepare_stop().await,
            Item::Stop => self.stop().await,
        }
    }

    /// Drops the bookkeeping of a departed origin that the cluster no longer tracks.
    fn forget_origin(&mut self, origin: Life) {
        self.event_set.forget(&self.core, origin);
        self.targets.forget(origin);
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
        self.persistence.changes.note_turn();
        self.core.turn_counter.beat();
        self.core.turn_counter.set(Some(name.into()));
        let mark = TurnMarker::new(&self.core);
        let future = turn(&mut *self.node);
        let result = self.scheduler.guarded(&self.core, (name, mark), future).await;
        // What the `joined` hook imports is a part of the initial state.
        if self.joined && !self.node.turn().is_default_hook {
            self.direct_changes.note_turn();
        }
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
                self.core.set_gate(Gate::Blank, false);
                self.core.joined(Ok(()));
                self.core.founding.has_state.set();
                self.scheduler.release_all();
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
