//! Applies the model of [`health`](crate::health) to a node whose turn or write to the journal does not
//! complete.
//!
//! A node that *hangs* in this way stays a member, because its driver keeps sending heartbeats. So it reports
//! that it is not ready, and announces that it is unavailable. If most peers of its kind serve, its instance
//! then leaves the load balancer (`Behind`), and finally the node steps [`aside`] (`Failed`).

mod aside;
mod symptoms;

use super::Driver;
use crate::health::{HARMLESS_LAG, Health, State};
use crate::members::announcement::{Announcement, Availability};
use crate::node_core::NotReadyReason;
use aside::Standing;
use devts_proto::Instant;
use log::Level;
use std::sync::atomic::Ordering::Relaxed;
use symptoms::Timings;

#[derive(Default)]
pub(super) struct Watchdog {
    timings: Timings,
    health: Health,
    standing: Standing,
    /// What this node announces, unless the node is unwell.
    availability: Availability,
    /// How the node last announced that it is unwell, unless it has revoked that.
    announced: Option<Availability>,
}

impl Driver {
    pub(super) fn watch_health(&mut self, now: Instant) {
        self.watchdog.timings.check(&self.core, now);
        if self.watchdog.timings.write_lag() >= HARMLESS_LAG || self.core.is_disk_full() {
            self.intake.pass_on_durable_events(&self.core, &mut self.engine, now, self.joined);
        }
        // The hooks of a start and of a stop may take long, and the node serves nothing then.
        if self.core.joining.has_joined.load(Relaxed) && self.stopping.is_none() {
            let hang = self.watchdog.timings.report_hang(&self.core, now);
            let state = self.review_health(hang.as_deref(), now);
            self.review_standing(state == State::Failed);
            self.core.condition.set_objection(objection(state, hang, self.core.condition.is_aside()));
        }
        self.renew_announcement(now);
    }

    /// Logs a change of the state, and returns the state on which the node acts.
    fn review_health(&mut self, hang: Option<&str>, now: Instant) -> State {
        let Watchdog { timings, health, .. } = &mut self.watchdog;
        let before = health.state();
        let state = health.review(timings.symptoms(&self.core, before), now.since_origin());
        let is_enforced = self.core.joining.settings.enforces_health;
        if state != before {
            let (level, text) = describe(state, hang, &self.core.kind, is_enforced);
            self.core.log_line(level, "devts::node", text);
        }
        if is_enforced { state } else { State::Well }
    }

    /// Returns the state for monitoring, which does not depend on whether the node acts on it.
    #[cfg(feature = "metrics")]
    pub(super) fn diagnosis(&self) -> State {
        let state = self.watchdog.health.state();
        if self.core.condition.is_aside() {
            State::Failed // until it has caught up
        } else if self.core.is_disk_full() && self.core.do_most_peers_serve() != Some(false) {
            state.max(State::Behind)
        } else {
            state
        }
    }

    /// Announces whether this node serves requests. Being unwell overrides that it does.
    pub(super) fn announce_availability(&mut self, availability: Availability, now: Instant) {
        self.watchdog.availability = availability;
        self.watchdog.announced = self.availability_to_announce(now);
        Announcement::Availability(self.watchdog.announced.unwrap_or(availability)).send(&mut self.engine);
        self.core.driver.wake(); // the engine's outputs may have been polled already in this iteration
    }

    /// Announces that the node has become well or unwell. It repeats the latter, because peers forget it.
    pub(super) fn renew_announcement(&mut self, now: Instant) {
        if self.availability_to_announce(now) != self.watchdog.announced {
            self.announce_availability(self.watchdog.availability, now);
        }
    }

    /// Returns what a node that is unwell announces.
    fn availability_to_announce(&self, now: Instant) -> Option<Availability> {
        if self.watchdog.availability != Availability::Available || !self.core.is_unwell() {
            return None;
        }
        let minute = now.since_origin().as_secs() / 60;
        let is_out = self.core.condition.objection().is_some_and(|objection| !objection.can_serve);
        Some(if is_out { Availability::Behind(minute) } else { Availability::Unwell(minute) })
    }
}

fn objection(state: State, hang: Option<String>, is_aside: bool) -> Option<NotReadyReason> {
    let is_out = is_aside || state >= State::Behind;
    let reason = match (hang, is_aside) {
        (Some(hang), true) => format!("it has failed and stepped aside: {hang}"),
        (Some(hang), false) if is_out => format!("it is behind: {hang}"),
        (Some(hang), false) => hang,
        (None, true) => {
            "it has failed and stepped aside, and returns once it is well and has caught up".into()
        }
        (None, false) if is_out => {
            "it was behind, and returns once it has been well for a few seconds".into()
        }
        (None, false) => return None,
    };
    Some(NotReadyReason { reason, can_serve: !is_out })
}

/// The line repeats the cause, because the warning about a hang appears only once an hour.
fn describe(state: State, hang: Option<&str>, kind: &str, is_enforced: bool) -> (Level, String) {
    let (name, consequence) = match state {
        State::Well | State::Slow => return (Level::Info, "this node is well again".into()),
        State::Behind => ("is behind", "Its instance leaves the load balancer"),
        State::Failed => ("has failed", "It steps aside, so its keys move and `everywhere` skips it"),
    };
    let cause = hang.unwrap_or("it has only just resumed after a hang");
    let consequence =
        if is_enforced { consequence } else { "It keeps its duties, because health is only reported" };
    (Level::Warn, format!("this `{kind}` node {name}: {cause}. {consequence}"))
}
