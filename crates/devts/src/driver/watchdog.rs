//! Notices a handler, hook or closure that is slow, or does not return at all.
//!
//! A node whose turn *hangs* stays a member, because its driver keeps sending heartbeats. So it reports that
//! it is not ready, and announces that it is unavailable. Its instance stops serving only if that helps:
//! while requests expire here, and most peers of its kind work. A shared database can hang them all.

use super::{Driver, WATCHDOG_INTERVAL};
use crate::members::announcement::{Announcement, Availability};
use crate::members::member::Member;
use crate::node_core::NotReadyReason;
use crate::queues::mailbox::Item;
use crate::sync::lock;
use devts_proto::Instant;
use log::Level;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The time after which a turn hangs.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// The time after which the instance may stop serving. Peers that began to hang a little later have announced
/// that by then.
const STOPS_SERVING_AFTER: Duration = Duration::from_secs(15);
/// Closures have no deadline, so this many waiting ones count as an expired request. Timers queue only a few.
const MAX_CLOSURES: usize = 32;

#[derive(Default)]
pub(super) struct Watchdog {
    /// The id of the turn that was in progress at the last check.
    turn: Option<u64>,
    since: Instant,
    checked_at: Instant,
    /// For how long the turn has been running, without the pauses of the whole process.
    observed: Duration,
    has_warned: bool,
    /// The whole minutes of a hang. Each is announced, because peers forget an announcement.
    hung_minutes: Option<u64>,
    /// It stays set, or the node would return to the load balancer because it gets no more requests.
    has_request_expired: bool,
}

impl Driver {
    pub(super) fn watch_turn(&mut self, now: Instant) {
        let running = self.core.turn_counter.read();
        let turn = running.as_ref().map(|(turn, _)| *turn);
        let Some((_, name)) = running.filter(|_| turn == self.watchdog.turn) else {
            let next = Watchdog { turn, since: now, checked_at: now, ..Watchdog::default() };
            if std::mem::replace(&mut self.watchdog, next).hung_minutes.is_some() {
                self.end_hang();
            }
            return;
        };
        let gap = now.since(std::mem::replace(&mut self.watchdog.checked_at, now));
        self.watchdog.observed += gap.min(2 * WATCHDOG_INTERVAL);
        let long = now.since(self.watchdog.since);
        if long >= WATCHDOG_INTERVAL && !std::mem::replace(&mut self.watchdog.has_warned, true) {
            self.core.turn_counter.warn();
            self.core.counted().slow_turns += 1;
            let text = format!("slow turn: `{name}` has run for {long:.1?} or more");
            self.core.log_problem(Level::Warn, "devts::node", &format!("slow {name}"), text);
        }
        // The hooks of a start and of a stop may take long, and the node serves nothing then.
        let is_serving = self.core.joining.has_joined.load(Relaxed) && self.stopping.is_none();
        if self.watchdog.observed >= HANGS_AFTER && is_serving {
            self.report_hang(&name, now);
        }
    }

    fn report_hang(&mut self, name: &str, now: Instant) {
        let long = now.since(self.watchdog.since);
        let reason = format!("`{name}` has not returned for {long:.0?}, and blocks all others");
        let minutes = Some(self.watchdog.observed.as_secs() / 60);
        let announced = std::mem::replace(&mut self.watchdog.hung_minutes, minutes);
        if announced.is_none() {
            let text = format!("this node hangs: {reason}");
            self.core.log_problem(Level::Warn, "devts::node", &format!("hang {name}"), text);
        }
        if announced != minutes {
            self.announce_availability(self.availability);
        }
        self.watchdog.has_request_expired = self.watchdog.has_request_expired || self.do_calls_expire(now);
        let is_better_elsewhere = self.watchdog.has_request_expired
            && self.watchdog.observed >= STOPS_SERVING_AFTER
            && self.do_most_peers_work(now);
        *lock(&self.core.hang) = Some(NotReadyReason { reason, can_serve: !is_better_elsewhere });
    }

    fn end_hang(&mut self) {
        *lock(&self.core.hang) = None;
        self.core.log_line(Level::Info, "devts::node", "this node no longer hangs");
        self.announce_availability(self.availability);
    }

    fn do_calls_expire(&self, now: Instant) -> bool {
        let mut has_expired = false;
        let mut closures = 0;
        self.core.mailbox.each(|item| {
            has_expired |= item.has_expired_request(now);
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
            (Availability::Available, Some(minutes)) => Availability::Hung(minutes),
            _ => availability,
        };
        Announcement::Availability(announced).send(&mut self.engine);
        self.core.driver.wake(); // the engine's outputs may have been polled already in this iteration
    }
}
