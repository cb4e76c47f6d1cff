//! Keeps this node's [`Roster`] in step with the view and with its peers, and saves each change.

use super::Driver;
use crate::config::MinorityRule;
use crate::data::roster::{Census, Presence, Roster, RosterFile};
use crate::members::announcement::Announcement;
use crate::node_core::Core;
use crate::sync::{lock, on_disk};
use devts_proto::Instant;
use devts_proto::member::{Known, Loss, State};
use log::Level;
use std::sync::{Arc, Mutex};

/// A failure is detected within this multiple of `silent_after`.
const DETECTION_FACTOR: u32 = 3;

#[derive(Default)]
pub(super) struct RosterUpkeep {
    /// Empty unless the node follows [`MinorityRule::StopIfLost`]. A roster that was stored earlier is then
    /// overwritten, because it would be outdated by the time the rule applies again.
    pub(super) current: Roster,
    pub(super) joined_at: Instant,
    file: Option<RosterFile>,
    saving: Arc<Mutex<Saving>>,
}

#[derive(Default)]
struct Saving {
    saved: Roster,
    is_running: bool,
    /// After an error, only the next review retries.
    has_failed: bool,
}

impl Driver {
    /// Continues with the roster in the node's directory, if it has a directory.
    pub(crate) fn with_roster(mut self, stored: Option<(RosterFile, Roster)>) -> Driver {
        if let Some((file, roster)) = stored {
            self.roster.file = Some(file);
            lock(&self.roster.saving).saved = roster.clone();
            self.adopt_roster(roster);
        }
        self
    }

    /// Takes a roster over if it is later than this node's.
    pub(super) fn adopt_roster(&mut self, roster: Roster) {
        let applies = self.core.minority_rule == MinorityRule::StopIfLost && self.stopping.is_none();
        if applies && roster > self.roster.current {
            Announcement::Roster { kind: self.core.kind.clone(), roster: Box::new(roster.clone()) }
                .send(&mut self.engine);
            self.roster.current = roster;
            self.minority.needs_review = true;
        }
    }

    /// Applies the changes of the view to the roster, and returns what it has seen.
    pub(super) fn revise_roster(&mut self, now: Instant) -> Census {
        let census = self.take_census(now);
        // A node without a state has to meet a donor, whose roster must not lose against a new one.
        if (!self.roster.current.is_empty() || self.core.founding.has_state.is_set())
            && let Some(revised) = self.roster.current.revised(&census, self.core.runtime.wall())
        {
            self.adopt_roster(revised);
        }
        census
    }

    fn take_census(&self, now: Instant) -> Census {
        let peers = || self.engine.known().filter(|known| known.claim.kind == self.core.kind);
        let presence = |known: &Known| match known.state {
            State::Alive => Presence::Running(known.since),
            State::Down(at) => Presence::Failed(at),
            State::Left(_) => Presence::Left,
        };
        let nodes = peers().map(|known| (known.claim.life.node, presence(known)));
        let running = peers().filter(|known| known.state == State::Alive);
        Census {
            nodes: nodes.chain([(self.core.node, Presence::Running(self.roster.joined_at))]).collect(),
            confirmed_at: running.map(|known| self.reachable_at(known, now)).min().unwrap_or(now),
            expected: self.core.config.engine.expect,
            may_start_alone: self.core.joining.may_start_alone,
        }
    }

    /// Returns the latest time at which a member is known to have been reachable. Without a direct link, the
    /// only evidence is that it has not been removed from the view.
    fn reachable_at(&self, member: &Known, now: Instant) -> Instant {
        let undetected = self.core.config.engine.silent_after * DETECTION_FACTOR;
        match self.engine.loss_of(member.claim.life.node) {
            Some(Loss::Silent(silence)) => now - silence.min(undetected),
            Some(Loss::Closed) | None => now - undetected,
        }
    }

    /// Starts to save the roster if it has changed, and returns whether a write is in progress.
    fn save_roster(&self) -> bool {
        let RosterUpkeep { current, file: Some(file), saving, .. } = &self.roster else { return false };
        let mut state = lock(saving);
        if state.is_running || state.has_failed || state.saved == *current {
            return state.is_running;
        }
        state.is_running = true;
        drop(state);
        self.core.tasks.spawn(save(self.core.clone(), file.clone(), current.clone(), saving.clone()));
        true
    }

    /// Like [`save_roster`](Self::save_roster), but also after an error.
    pub(super) fn keep_roster_saved(&self) {
        lock(&self.roster.saving).has_failed = false;
        self.save_roster();
    }

    /// Saves the roster with which this node stops, and returns whether that is still in progress.
    pub(super) fn save_final_roster(&mut self) -> bool {
        if self.joined && self.may_depart() {
            self.roster.current.suspend();
        }
        self.save_roster()
    }
}

async fn save(core: Arc<Core>, file: RosterFile, roster: Roster, saving: Arc<Mutex<Saving>>) {
    let saved = on_disk(core.runtime.clone(), move || file.save(&roster).map(|()| roster)).await;
    if let Err(error) = &saved {
        let text = format!("cannot save the list of this node's replicas, retrying: {error}");
        core.log_problem(Level::Warn, "devts::membership", "roster", text);
    }
    let mut state = lock(&saving);
    state.is_running = false;
    match saved {
        Ok(roster) => state.saved = roster,
        Err(_) => state.has_failed = true,
    }
    drop(state);
    core.driver.wake(); // a stopping driver waits for this write
}
