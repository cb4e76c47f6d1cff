//! Times the running turn and the running write to the journal, and logs those that are slow or hang.

use crate::driver::WATCHDOG_INTERVAL;
use crate::health::{FAILS_AFTER, HANGS_AFTER, MAX_LAG, Pauses, STALLS_AFTER, State, Stopwatch, Symptoms};
use crate::node_core::Core;
use crate::queues::mailbox::Item;
use devts_proto::Instant;
use log::Level;
use std::borrow::Cow;
use std::time::Duration;

/// Closures have no deadline, so this many waiting ones count as an expired request. Timers queue only a few.
const MAX_CLOSURES: usize = 32;

/// A check that comes late counts as two intervals at most.
const PAUSES: Pauses = Pauses { longer_than: LONGEST_GAP, count_as: LONGEST_GAP };
const LONGEST_GAP: Duration = WATCHDOG_INTERVAL.saturating_mul(2);

#[derive(Default)]
pub(super) struct Timings {
    turn: Watched,
    turn_name: Cow<'static, str>,
    /// Whether the running turn has been logged as slow.
    has_warned: bool,
    /// It stays set during a turn, or the node would return because it gets no more requests.
    has_call_expired: bool,
    write: Watched,
    /// The part of the write's time that its size explains.
    write_allowance: Duration,
    /// The subject of the hang that has been logged.
    logged_hang: Option<Cow<'static, str>>,
}

/// An operation of which each check sees only an id.
#[derive(Default)]
struct Watched {
    /// The id of the operation that was in progress at the last check.
    id: Option<u64>,
    since: Instant,
    stopwatch: Stopwatch,
}

impl Watched {
    /// Returns whether the operation was already in progress at the last check.
    fn check(&mut self, id: Option<u64>, now: Instant) -> bool {
        if id.is_none() || id != self.id {
            *self = Watched { id, since: now, stopwatch: Stopwatch::start(now.since_origin()) };
            return false;
        }
        self.stopwatch.check(now.since_origin(), PAUSES);
        true
    }
}

impl Timings {
    pub(super) fn check(&mut self, core: &Core, now: Instant) {
        let (write, allowance) = core.log.as_ref().and_then(|log| log.running_write()).unzip();
        self.write.check(write, now);
        self.write_allowance = allowance.unwrap_or_default();
        self.check_turn(core, now);
    }

    fn check_turn(&mut self, core: &Core, now: Instant) {
        let (turn, name) = core.turn_counter.read().unzip();
        self.turn_name = name.unwrap_or_default();
        if !self.turn.check(turn, now) {
            self.has_warned = false;
            self.has_call_expired = false;
            return;
        }
        let long = now.since(self.turn.since);
        if long >= WATCHDOG_INTERVAL && !std::mem::replace(&mut self.has_warned, true) {
            let name = &self.turn_name;
            core.turn_counter.warn();
            core.counted().slow_turns += 1;
            let text = format!("slow turn: `{name}` has run for {long:.1?} or more");
            core.log_problem(Level::Warn, "devts::node", &format!("slow {name}"), text);
        }
        if self.turn.stopwatch.elapsed() >= HANGS_AFTER && !self.has_call_expired {
            self.has_call_expired = do_calls_expire(core, now);
        }
    }

    pub(super) fn write_lag(&self) -> Duration {
        self.write.stopwatch.elapsed().saturating_sub(self.write_allowance)
    }

    /// `state` is the result of the last review.
    pub(super) fn symptoms(&self, core: &Core, state: State) -> Symptoms {
        let write = self.write_lag();
        let turn = self.turn.stopwatch.elapsed();
        let blocks_calls = turn >= STALLS_AFTER && self.has_call_expired;
        // Nothing expires at a node that gets only events, or the closures of a small pool of workers.
        let is_turn_stuck = turn >= FAILS_AFTER;
        // A lasting lag makes the node fail. A long turn may be intended, so it counts only if it blocks
        // calls.
        let lag = if blocks_calls { write.max(turn) } else { write };
        // The probation would otherwise end during the next write, before that one counts as stalled too.
        let is_disk_still_sick = state == State::Failed && write >= MAX_LAG;
        Symptoms {
            lag,
            write,
            is_disk_slow: false,
            holds_up_callers: blocks_calls || is_turn_stuck || is_disk_still_sick,
            do_most_peers_serve: core.do_most_peers_serve() == Some(true),
        }
    }

    /// Describes what hangs, and logs the start and the end of a hang.
    pub(super) fn report_hang(&mut self, core: &Core, now: Instant) -> Option<String> {
        let (subject, reason) = self.hang(now).unzip();
        if subject != self.logged_hang {
            match subject.as_ref().zip(reason.as_ref()) {
                Some((subject, reason)) => {
                    let text = format!("this `{}` node hangs: {reason}", core.kind);
                    core.log_problem(Level::Warn, "devts::node", &format!("hang {subject}"), text);
                }
                None => core.log_line(Level::Info, "devts::node", "this node no longer hangs"),
            }
            self.logged_hang = subject;
        }
        reason
    }

    /// Returns what hangs, as a key for repeated log lines, and a description.
    fn hang(&self, now: Instant) -> Option<(Cow<'static, str>, String)> {
        // The write goes first, because the turn may be waiting for it.
        if self.write_lag() >= HANGS_AFTER {
            let long = now.since(self.write.since);
            return Some(("disk".into(), format!("a write to its disk has not completed for {long:.0?}")));
        }
        let name = &self.turn_name;
        let long = now.since(self.turn.since);
        (self.turn.stopwatch.elapsed() >= HANGS_AFTER).then(|| {
            (name.clone(), format!("`{name}` has not returned for {long:.0?}, and blocks all others"))
        })
    }
}

fn do_calls_expire(core: &Core, now: Instant) -> bool {
    let mut has_expired = false;
    let mut closures = 0;
    core.mailbox.each(|item| {
        has_expired |= item.requests().any(|(_, times)| now >= times.deadline);
        closures += usize::from(matches!(item, Item::Job(_)));
    });
    has_expired || closures >= MAX_CLOSURES
}
