//! Notices a turn that is slow, and a turn or a write to the journal that does not complete at all.
//!
//! A node that *hangs* in this way stays a member, because its driver keeps sending heartbeats. So it reports
//! that it is not ready, and announces that it is unavailable. Its instance stops serving only if that helps:
//! while its disk hangs or requests expire here, and most peers of its kind work. A shared database or
//! storage system can hang them all.

use super::{Driver, WATCHDOG_INTERVAL};
use crate::members::announcement::{Announcement, Availability};
use crate::members::member::Member;
use crate::node_core::NotReadyReason;
use crate::queues::mailbox::Item;
use crate::sync::lock;
use devts_proto::Instant;
use log::Level;
use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The time after which a turn or a write hangs.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// The time after which the instance may stop serving. Peers that began to hang a little later have announced
/// that by then.
const STOPS_SERVING_AFTER: Duration = Duration::from_secs(15);
/// Closures have no deadline, so this many waiting ones count as an expired request. Timers queue only a few.
const MAX_CLOSURES: usize = 32;

#[derive(Default)]
pub(super) struct Watchdog {
    turn: Stopwatch,
    write: Stopwatch,
    /// Whether the running turn has been logged as slow.
    has_warned: bool,
    /// The subject of the hang that has been logged.
    logged_hang: Option<Cow<'static, str>>,
    /// The whole minutes of a hang. Each is announced, because peers forget an announcement.
    hung_minutes: Option<u64>,
    /// It stays set, or the node would return to the load balancer because it gets no more requests.
    has_request_expired: bool,
}

/// Times an operation of which each check sees only an id.
#[derive(Default)]
struct Stopwatch {
    /// The id of the operation that was in progress at the last check.
    operation: Option<u64>,
    since: Instant,
    checked_at: Instant,
    /// For how long the operation has been running, without the pauses of the whole process.
    observed: Duration,
}

impl Stopwatch {
    /// Returns whether the operation was already in progress at the last check.
    fn check(&mut self, operation: Option<u64>, now: Instant) -> bool {
        if operation.is_none() || operation != self.operation {
            *self = Stopwatch { operation, since: now, checked_at: now, observed: Duration::ZERO };
            return false;
        }
        let gap = now.since(std::mem::replace(&mut self.checked_at, now));
        self.observed += gap.min(2 * WATCHDOG_INTERVAL);
        true
    }
}

struct Hang {
    /// What hangs, as a key for repeated log lines.
    subject: Cow<'static, str>,
    reason: String,
    /// Whether it fails callers even while no request expires in the mailbox.
    fails_callers: bool,
}

impl Driver {
    pub(super) fn watch_for_hangs(&mut self, now: Instant) {
        let write = self.watch_write(now);
        let turn = self.watch_turn(now);
        // The hooks of a start and of a stop may take long, and the node serves nothing then.
        let is_serving = self.core.joining.has_joined.load(Relaxed) && self.stopping.is_none();
        // The write goes first, because the turn may be waiting for it.
        match write.or(turn) {
            Some(hang) if is_serving => self.report_hang(hang, now),
            None if self.watchdog.hung_minutes.is_some() => self.end_hang(),
            _ => {}
        }
    }

    fn watch_write(&mut self, now: Instant) -> Option<Hang> {
        let write = &mut self.watchdog.write;
        write.check(self.core.log.as_ref()?.running_write(), now);
        (write.observed >= HANGS_AFTER).then(|| Hang {
            subject: "disk".into(),
            reason: format!("a write to its disk has not completed for {:.0?}", now.since(write.since)),
            // Callers that emit an event wait for the disk, and not in the mailbox.
            fails_callers: true,
        })
    }

    fn watch_turn(&mut self, now: Instant) -> Option<Hang> {
        let (turn, name) = self.core.turn_counter.read().unzip();
        if !self.watchdog.turn.check(turn, now) {
            self.watchdog.has_warned = false;
            return None;
        }
        let name = name?;
        let long = now.since(self.watchdog.turn.since);
        if long >= WATCHDOG_INTERVAL && !std::mem::replace(&mut self.watchdog.has_warned, true) {
            self.core.turn_counter.warn();
            self.core.counted().slow_turns += 1;
            let text = format!("slow turn: `{name}` has run for {long:.1?} or more");
            self.core.log_problem(Level::Warn, "devts::node", &format!("slow {name}"), text);
        }
        (self.watchdog.turn.observed >= HANGS_AFTER).then(|| Hang {
            reason: format!("`{name}` has not returned for {long:.0?}, and blocks all others"),
            subject: name,
            fails_callers: false,
        })
    }

    fn report_hang(&mut self, hang: Hang, now: Instant) {
        let Hang { subject, reason, fails_callers } = hang;
        if self.watchdog.logged_hang.as_ref() != Some(&subject) {
            let text = format!("this node hangs: {reason}");
            self.core.log_problem(Level::Warn, "devts::node", &format!("hang {subject}"), text);
            self.watchdog.logged_hang = Some(subject);
        }
        // The older hang counts, or a second one would put the instance back into service for a while.
        let observed = self.watchdog.turn.observed.max(self.watchdog.write.observed);
        let minutes = Some(observed.as_secs() / 60);
        if std::mem::replace(&mut self.watchdog.hung_minutes, minutes) != minutes {
            self.announce_availability(self.availability);
        }
        self.watchdog.has_request_expired = self.watchdog.has_request_expired || self.do_calls_expire(now);
        let is_better_elsewhere = (fails_callers || self.watchdog.has_request_expired)
            && observed >= STOPS_SERVING_AFTER
            && self.core.joining.settings.enforces_health
            && self.do_most_peers_work(now);
        *lock(&self.core.hang) = Some(NotReadyReason { reason, can_serve: !is_better_elsewhere });
    }

    fn end_hang(&mut self) {
        self.watchdog.logged_hang = None;
        self.watchdog.hung_minutes = None;
        self.watchdog.has_request_expired = false;
        *lock(&self.core.hang) = None;
        self.core.log_line(Level::Info, "devts::node", "this node no longer hangs");
        self.announce_availability(self.availability);
    }

    fn do_calls_expire(&self, now: Instant) -> bool {
        let mut has_expired = false;
        let mut closures = 0;
        self.core.mailbox.each(|item| {
            has_expired |= item.requests().any(|(_, times)| now >= times.deadline);
            closures += usize::from(matches!(item, Item::Job(_)));
        });
        has_expired || closures >= MAX_CLOSURES
    }

    /// Only linked peers announce a hang, so beyond a full mesh this is never known.
    fn do_most_peers_work(&self, now: Instant) -> bool {
        let core = &self.core;
        let view = core.views.view();
        let is_peer = |member: &&Member| member.kind == core.kind && member.id != core.node;
        let peers = || view.iter().filter(is_peer);
        let working = peers().filter(|peer| core.picks.is_available(peer, now.since_origin())).count();
        view.len() <= core.config.engine.full_mesh && 2 * working > peers().count()
    }

    /// Announces whether this node serves requests. A hang overrides that it does.
    pub(super) fn announce_availability(&mut self, availability: Availability) {
        self.availability = availability;
        let announced = match (availability, self.watchdog.hung_minutes) {
            (Availability::Available, Some(minutes)) if self.core.joining.settings.enforces_health => {
                Availability::Hung(minutes)
            }
            _ => availability,
        };
        Announcement::Availability(announced).send(&mut self.engine);
        self.core.driver.wake(); // the engine's outputs may have been polled already in this iteration
    }
}
