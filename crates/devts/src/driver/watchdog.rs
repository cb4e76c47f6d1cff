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

/// The number of checks after which a turn hangs. They are counted, because the time could be that of a
/// pause.
const HANGS_AFTER: u32 = 10;
/// The number of checks after which the instance may stop serving. Peers that began to hang a little later
/// have announced that by then.
const STOPS_SERVING_AFTER: u32 = 15;
/// The number of checks after which a hang is announced again, because peers forget it.
const REPEAT_AFTER: u32 = 60;
/// Closures have no deadline, so this many waiting ones count as an expired request. Timers queue only a few.
const MAX_CLOSURES: usize = 32;

#[derive(Default)]
pub(super) struct Watchdog {
    /// The id of the turn that was in progress at the last check.
    turn: Option<u64>,
    since: Instant,
    /// The later checks that have found the same turn.
    checks: u32,
    has_warned: bool,
    /// The checks since the turn has counted as hung, or `None` before that.
    hung_for: Option<u32>,
    /// It stays set, or the node would return to the load balancer because it gets no more requests.
    has_request_expired: bool,
}

impl Driver {
    pub(super) fn watch_turn(&mut self, now: Instant) {
        let running = self.core.turn_counter.read();
        let turn = running.as_ref().map(|(turn, _)| *turn);
        let Some((_, name)) = running.filter(|_| turn == self.watchdog.turn) else {
            let previous =
                std::mem::replace(&mut self.watchdog, Watchdog { turn, since: now, ..Watchdog::default() });
            if previous.hung_for.is_some() {
                self.end_hang();
            }
            return;
        };
        self.watchdog.checks = self.watchdog.checks.saturating_add(1);
        let long = now.since(self.watchdog.since);
        if long >= WATCHDOG_INTERVAL && !std::mem::replace(&mut self.watchdog.has_warned, true) {
            self.core.turn_counter.warn();
            self.core.counted().slow_turns += 1;
            let text = format!("slow turn: `{name}` has run for {long:.1?} or more");
            self.core.log_problem(Level::Warn, "devts::node", &format!("slow {name}"), text);
        }
        // The hooks of a start and of a stop may take long, and the node serves nothing then.
        let is_serving = self.core.joining.has_joined.load(Relaxed) && self.stopping.is_none();
        if self.watchdog.checks >= HANGS_AFTER && is_serving {
            self.report_hang(&name, now);
        }
    }

    fn report_hang(&mut self, name: &str, now: Instant) {
        let reason = format!(
            "`{name}` has not returned for {:.0?}, and blocks all others",
            now.since(self.watchdog.since)
        );
        let hung_for = self.watchdog.hung_for.map_or(0, |checks| checks.saturating_add(1));
        self.watchdog.hung_for = Some(hung_for);
        if hung_for == 0 {
            let text = format!("this node hangs: {reason}");
            self.core.log_problem(Level::Warn, "devts::node", &format!("hang {name}"), text);
        }
        if hung_for.is_multiple_of(REPEAT_AFTER) {
            self.announce_availability(self.availability);
        }
        self.watchdog.has_request_expired = self.watchdog.has_request_expired || self.do_calls_expire(now);
        let is_better_elsewhere = self.watchdog.has_request_expired
            && self.watchdog.checks >= STOPS_SERVING_AFTER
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
        view.len() <= core.config.engine.full_mesh
            && 2 * peers().filter(|peer| core.picks.is_available(peer, now.since_origin())).count()
                > peers().count()
    }

    /// Announces whether this node serves requests. A hang overrides that it does.
    pub(super) fn announce_availability(&mut self, availability: Availability) {
        self.availability = availability;
        let announced = match (availability, self.watchdog.hung_for) {
            (Availability::Available, Some(checks)) => Availability::Hung(checks),
            _ => availability,
        };
        Announcement::Availability(announced).send(&mut self.engine);
        self.core.driver.wake(); // the engine's outputs may have been polled already in this iteration
    }
}
