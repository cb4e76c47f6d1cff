//! The driver task. It owns the engine and the streams of all links, and executes the engine's outputs.
//!
//! The driver is a hand-written future that never blocks on a peer or a handler. Each link has its own waker,
//! so a wakeup only polls the links that are ready.

mod advertised;
mod answers;
pub(crate) mod auto_address;
mod budget;
mod calls;
mod channels;
mod commands;
pub(crate) mod descriptors;
mod duplicates;
pub(crate) mod earlier_events;
mod ends;
mod intake;
mod isolation;
pub(crate) mod links;
pub(crate) mod listen;
mod member_log;
#[cfg(feature = "metrics")]
mod metrics;
mod minority;
mod outnumbered;
mod outputs;
mod own_channels;
mod record;
pub(crate) mod resolver;
mod reunion;
mod roster;
mod routing;
mod startup;
mod state_requests;
mod stats;
mod statuses;
mod usage;
mod watchdog;

use crate::members::member::PeerEvent;
use crate::node_core::{Cause, Core};
use crate::queues::mailbox::Item;
use crate::secure::Secure;
use advertised::NameWatcher;
use answers::Answers;
use bytes::Bytes;
use calls::Calls;
use devts_proto::engine::Engine;
use devts_proto::sorted::SortedSet;
use devts_proto::{Instant, Life, LinkId};
use devts_rt::BoxFuture;
use ends::EndedLives;
use futures_util::FutureExt;
use futures_util::future::AbortHandle;
use intake::Intake;
use isolation::Isolation;
use links::Links;
use links::port::Registration;
use log::Level;
use member_log::Remnants;
use minority::Minority;
use outnumbered::Headcount;
use record::RecordUpkeep;
use reunion::Reunion;
use roster::RosterUpkeep;
use routing::Routing;
use startup::StartupWait;
use state_requests::StateRequests;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;
use watchdog::Watchdog;

/// The number of rounds after which the driver yields to other tasks.
const ROUNDS: usize = 16;
/// The interval of the checks for slow handlers and for isolation from the cluster. The driver never sleeps
/// longer than this.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// How often the summaries of the origins and the ages of departed ones are passed to the journal.
const NOTE_ORIGINS_EVERY: Duration = Duration::from_secs(10);

/// The state of the driver task.
pub(crate) struct Driver {
    core: Arc<Core>,
    engine: Engine,
    dispatch: AbortHandle,
    links: Links,
    answers: Answers,
    intake: Intake,
    /// Items for dispatch, passed on at the end of a round.
    items: VecDeque<Item>,
    ended_lives: EndedLives,
    routing: Routing,
    calls: Calls,
    state_requests: StateRequests,
    timer: Option<(Instant, BoxFuture<()>)>,
    /// The time at which the engine must be called again.
    engine_deadline: Instant,
    joined: bool,
    /// Whether `join` is still waiting for a member to confirm that it can connect back to this node's
    /// address.
    awaits_dial_back: bool,
    /// Set while the outputs that include `Output::Joined` are being processed: the members that were present
    /// at the join. They are logged, but not reported as membership changes.
    initial_members: Option<SortedSet<Life>>,
    /// A report of an older process with this node's id, kept until this node has joined.
    duplicate_id: Option<PeerEvent>,
    /// Membership changes that have not been published yet, each with the view version that includes it.
    changes: Vec<(PeerEvent, u64)>,
    startup_wait: Option<StartupWait>,
    stopping: Option<Stopping>,
    watchdog: Watchdog,
    /// The engine's count of requests beyond the limit of a peer, at the last periodic check.
    requests_busy: u64,
    isolation: Isolation,
    minority: Minority,
    record: RecordUpkeep,
    reunion: Reunion,
    headcount: Headcount,
    roster: RosterUpkeep,
    remnants: Remnants,
    name_watcher: NameWatcher,
    /// The time at which the periodic checks are next due.
    checks_at: Instant,
    origins_noted: Instant,
    #[cfg(feature = "metrics")]
    metrics: metrics::Metrics,
}

/// The progress of a graceful shutdown.
struct Stopping {
    deadline: Instant,
    /// The deadline for responding to accepted requests. The remaining time is left for the `stopping` hook.
    reply_deadline: Instant,
    /// Whether `Item::Stop` has been sent to dispatch.
    is_stop_sent: bool,
    /// Whether dispatch has exited.
    drained: bool,
    /// Whether the events that no other member has received have been written back to the journal after the
    /// final checkpoint.
    has_kept_events: bool,
    /// Whether the engine has left the cluster.
    left: bool,
}

impl Stopping {
    fn new(now: Instant, timeout: Duration) -> Stopping {
        let deadline = now + timeout;
        let reply_deadline = now + timeout / 4 * 3;
        Stopping {
            deadline,
            reply_deadline,
            is_stop_sent: false,
            drained: false,
            has_kept_events: false,
            left: false,
        }
    }

    /// Returns the next deadline of the shutdown.
    fn next(&self) -> Instant {
        match self {
            Stopping { is_stop_sent: false, drained: false, .. } => self.reply_deadline,
            _ => self.deadline,
        }
    }
}

impl Driver {
    pub(crate) fn new(
        core: Arc<Core>,
        mut engine: Engine,
        seeds: Vec<String>,
        must_join: bool,
        secure: Option<Secure>,
        port: Option<Registration>,
        dispatch: AbortHandle,
    ) -> Driver {
        let now = Instant::from_origin(core.runtime.now());
        // The types must be added first, because every handshake sends them.
        engine.add_types(core.outbox().types.take_fresh());
        engine.join(now, seeds.len(), must_join);
        let name_watcher = NameWatcher::default();
        Driver {
            core,
            engine,
            dispatch,
            links: Links::new(seeds, secure, port, name_watcher.clone()),
            answers: Answers::default(),
            intake: Intake::default(),
            items: VecDeque::new(),
            ended_lives: EndedLives::default(),
            routing: Routing::default(),
            calls: Calls::default(),
            state_requests: StateRequests::default(),
            timer: None,
            engine_deadline: Instant::ZERO,
            joined: false,
            awaits_dial_back: false,
            initial_members: None,
            duplicate_id: None,
            changes: Vec::new(),
            startup_wait: None,
            stopping: None,
            watchdog: Watchdog::default(),
            requests_busy: 0,
            isolation: Isolation::default(),
            minority: Minority::default(),
            record: RecordUpkeep::default(),
            reunion: Reunion::default(),
            headcount: Headcount::default(),
            roster: RosterUpkeep::default(),
            remnants: Remnants::default(),
            name_watcher,
            checks_at: now + WATCHDOG_INTERVAL,
            origins_noted: now,
            #[cfg(feature = "metrics")]
            metrics: metrics::Metrics::default(),
        }
    }

    /// Runs one iteration of the event loop. Returns whether more work is ready.
    fn round(&mut self, now: Instant) -> bool {
        self.links.reload_credentials(&self.core, &mut self.engine, now);
        self.links.take_reports(&self.core, &mut self.engine, now);
        for handover in self.links.take_handovers() {
            if let Some((link, bytes)) = self.links.adopt(&self.core, &mut self.engine, now, handover) {
                self.receive(now, link, bytes);
            }
        }
        self.take_commands(now);
        self.review_subscriptions();
        self.links.start_reading();
        while let Some((link, bytes)) = self.links.read(&self.core, &mut self.engine, now) {
            self.receive(now, link, bytes);
        }
        if now >= self.engine_deadline {
            self.engine.handle_timeout(now);
        }
        self.perform_outputs(now);
        if self.startup_wait.is_some() {
            self.check_startup_wait(now);
        }
        self.catch_up(now);
        // Queue the items before the acknowledgements are written. A call then runs before anything that its
        // sender does in response to the acknowledgement.
        if !self.items.is_empty() {
            self.core.mailbox.append(&mut self.items);
        }
        let more = self.links.write_all(&mut self.engine, now);
        self.core.counted().engine = self.engine.counters();
        self.end_turns(now);
        self.leave_if_done(now);
        more || self.links.has_unread() || self.engine.has_output()
    }

    /// Passes received plaintext to the engine.
    fn receive(&mut self, now: Instant, link: LinkId, bytes: Bytes) {
        // These bytes may concern an event that was emitted after a subscription had started.
        self.review_subscriptions();
        self.engine.handle_received(now, link, bytes);
    }

    // ---- Timers ----

    /// Polls the timer. It is re-armed only if the next deadline has moved earlier.
    fn poll_timer(&mut self, now: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let until = self.deadline(now).min(now + WATCHDOG_INTERVAL);
        if self.timer.as_ref().is_none_or(|(armed, _)| until < *armed) {
            self.timer = Some((until, self.core.runtime.sleep(until.since(now))));
        }
        let (_, sleep) = self.timer.as_mut().expect("the timer was armed above");
        let fired = sleep.poll_unpin(cx);
        if fired.is_ready() {
            self.timer = None;
        }
        fired
    }

    fn deadline(&self, now: Instant) -> Instant {
        let stop = self.stopping.as_ref().map(Stopping::next);
        let stop = stop.filter(|deadline| *deadline > now).unwrap_or(Instant::NEVER);
        self.engine_deadline
            .min(self.calls.deadline())
            .min(self.state_requests.deadline())
            .min(stop)
            .min(self.startup_wait.as_ref().map_or(Instant::NEVER, |wait| wait.until))
    }

    fn do_periodic_checks(&mut self, now: Instant) {
        self.checks_at = now + WATCHDOG_INTERVAL;
        self.watch_health(now);
        self.watch_isolation(now);
        self.record.needs_review = true;
        self.watch_wait_for_data(now);
        self.log_survivors(now);
        self.engine.set_wall_clock(now, self.core.runtime.wall());
        if now >= self.origins_noted + NOTE_ORIGINS_EVERY {
            self.note_origins(now);
        }
        self.report_usage();
        self.report_excess_requests();
        self.core.log_repeated();
    }

    /// Passes to the journal what its next checkpoint has to keep about the origins: their summaries, and how
    /// long ago each departed one left. Without those ages, a restart would reset the retention period of
    /// their events.
    fn note_origins(&mut self, now: Instant) {
        if let Some(log) = &self.core.log {
            log.set_origins(self.engine.ended().collect(), self.engine.emitters());
        }
        self.origins_noted = now;
    }

    /// Records the summary of a departed origin at once. The journal has no other trace of an ignored origin,
    /// and a crash may precede the next checkpoint.
    fn store_summary(&self, origin: Life) {
        if let (Some(log), Some(emitter)) = (&self.core.log, self.engine.emitter(origin)) {
            log.record(|records| records.emitters(&[emitter]));
        }
    }

    // ---- Shutdown ----

    /// Signals dispatch to stop once all accepted requests have been answered, or the time allowed for that
    /// has passed.
    fn end_turns(&mut self, now: Instant) {
        let is_waiting = |stopping: &&mut Stopping| !stopping.is_stop_sent && !stopping.drained;
        let Some(stopping) = self.stopping.as_mut().filter(is_waiting) else { return };
        let waits = self.engine.has_requests() || self.core.has_own_requests();
        if !waits || now >= stopping.reply_deadline {
            stopping.is_stop_sent = true;
            self.engine.refuse_calls(); // acknowledged calls run before the `stopping` hook
            self.core.mailbox.push(Item::Stop);
            if waits {
                self.core.log_line(
                    Level::Warn,
                    "devts",
                    "stopping, although some requests have not been answered yet",
                );
            }
        }
    }

    /// Leaves the cluster once all messages are acknowledged, or at the deadline.
    fn leave_if_done(&mut self, now: Instant) {
        if self.core.log.as_ref().is_some_and(|log| log.is_closed()) {
            // The disk has failed. The pending messages can never become durable and must not be sent, so the
            // node leaves immediately.
            let stopping = Stopping { drained: true, ..Stopping::new(now, Duration::ZERO) };
            self.stopping.get_or_insert(stopping).deadline = now;
        }
        let is_saving_roster = self.stopping.is_some() && self.save_final_roster();
        let Some(stopping) = &mut self.stopping else { return };
        let overdue = now >= stopping.deadline;
        let written = !self.intake.is_waiting()
            && !self.record.is_saving()
            && !is_saving_roster
            && self.core.log.as_ref().is_none_or(|log| log.is_idle());
        let all_sent = stopping.drained && written && self.core.outbox().is_empty() && self.calls.is_empty();
        let all_acknowledged = all_sent && self.engine.is_flushed();
        if !overdue && !all_acknowledged {
            return self.engine.hasten();
        }
        let log = self.core.log.as_ref();
        // The final checkpoint has replaced the event records. Write back those that no other member has, so
        // that the next process can still send them.
        if all_acknowledged
            && !std::mem::replace(&mut stopping.has_kept_events, true)
            && let Some(log) = log
        {
            log.keep(self.engine.only_here());
            if !log.is_idle() {
                return;
            }
        }
        stopping.left = true;
        if !stopping.drained {
            self.dispatch.abort();
        }
        if !stopping.drained && log.is_none_or(|log| log.has_capacity()) {
            self.core.set_stop_error(Cause::Overdue);
        } else if let Some(log) = log.filter(|log| !log.is_idle()) {
            let limit = self.core.leave_timeouts().flush;
            let has_events = log.has_all_events() && log.has_handled_events();
            if self.core.event_sourced.load(Relaxed) && has_events {
                let text = format!(
                    "leaving, although the checkpoint did not complete within {limit:?}: the next start \
                     replays the events since the previous checkpoint"
                );
                self.core.log_line(Level::Warn, "devts", text);
            } else {
                let text = format!("pending writes did not complete within {limit:?}");
                self.core.log_line(
                    Level::Error,
                    "devts",
                    format_args!("leaving, although the disk is not up to date: {text}"),
                );
                self.core.set_stop_error(Cause::Data(text));
            }
        } else if overdue {
            self.core.log_line(
                Level::Warn,
                "devts",
                "leaving, although some members have not acknowledged everything",
            );
        }
        if self.may_depart() {
            self.engine.leave(now);
        }
        self.perform_outputs(now);
        self.links.close_all();
    }

    fn is_done(&self) -> bool {
        self.stopping.as_ref().is_some_and(|stopping| stopping.left)
    }
}

/// Completes when the node has left.
impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        this.core.driver.register(cx.waker());
        this.links.register(cx.waker());
        for _ in 0..ROUNDS {
            let now = Instant::from_origin(this.core.runtime.now());
            let busy = this.round(now);
            #[cfg(feature = "metrics")]
            this.publish_metrics(now);
            if this.is_done() {
                return Poll::Ready(());
            }
            // Check the clock directly: a busy driver never polls its timer, and the runtime may delay it.
            if now < this.checks_at {
                if busy {
                    continue;
                }
                if this.poll_timer(now, cx).is_pending() {
                    return Poll::Pending;
                }
            }
            this.do_periodic_checks(now);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
