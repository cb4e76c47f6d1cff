//! Tracks when this node last heard from a member, and whether the member refuses connections.

use crate::config::Config;
use crate::time::Instant;
use core::time::Duration;

/// Factor by which the heartbeat interval and the silence timeouts grow on a *relaxed* link. A link is
/// relaxed if failure detection does not depend on it.
pub const RELAXED_FACTOR: u32 = 8;

/// The local failure detection state for one member.
#[derive(Clone, Debug)]
pub struct Liveness {
    heard: Instant,
    /// When the link last switched from relaxed to normal heartbeats. Earlier silence does not count.
    since: Instant,
    relaxed: bool,
    had_link: bool,
    refused: u32,
    gone: bool,
    /// The member closed the last link or refused a dial.
    closed: bool,
    /// There was a link, which the member has not closed.
    ///
    /// A firewall that rejects packets refuses dials too, but closes no link.
    is_link_unclosed: bool,
    /// The latest dial was refused.
    is_refusing: bool,
}

/// The reason why no frames arrive from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The member closed the link or refuses new connections.
    Closed,
    /// The link was not closed, but has been silent for this long.
    Silent(Duration),
}

/// The health of a member, judged by how long it has been silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// The member is alive.
    Fine,
    /// A second link should be dialled in parallel to the silent one.
    Redial,
    /// The member has been silent for too long, or refuses connections.
    Silent,
}

impl Liveness {
    /// Creates the state for a member that this node has just learned of.
    pub fn new(now: Instant) -> Liveness {
        let relaxed = false;
        let had_link = false;
        let gone = false;
        let closed = false;
        Liveness {
            heard: now,
            since: now,
            relaxed,
            had_link,
            refused: 0,
            gone,
            closed,
            is_link_unclosed: false,
            is_refusing: false,
        }
    }

    /// Records the arrival of a complete frame.
    pub fn heard(&mut self, now: Instant) {
        self.heard = self.heard.max(now);
        self.refused = 0;
        self.gone = false;
        self.closed = false;
        self.is_refusing = false;
    }

    /// Switches between relaxed and normal heartbeats.
    pub fn set_relaxed(&mut self, now: Instant, relaxed: bool) {
        // The member was allowed to be quiet until now, so the shorter timeout must start from now.
        self.since = if self.relaxed && !relaxed { now } else { self.since };
        self.relaxed = relaxed;
    }

    /// Returns the time at which the normal heartbeat interval was requested, if no frame has arrived since.
    pub fn awaited_since(&self) -> Option<Instant> {
        (self.heard < self.since).then_some(self.since)
    }

    /// Records that a link was established.
    pub fn linked(&mut self, now: Instant) {
        self.had_link = true;
        self.is_link_unclosed = true;
        self.relaxed = false;
        self.heard(now);
    }

    /// Records a refused dial, which means that the host is up but no process is listening.
    ///
    /// One refusal marks a previously connected member as gone. A member that was never reached may still be
    /// starting, so two refusals are needed.
    pub fn refused(&mut self) {
        self.refused += 1;
        self.is_refusing = true;
        self.closed = true;
        self.gone |= self.had_link || self.refused >= 2;
    }

    /// Records that the member closed the link.
    pub fn closed(&mut self) {
        self.closed = true;
        self.is_link_unclosed = false;
    }

    /// Records a dial that has failed without a refusal.
    pub(crate) fn unanswered(&mut self) {
        self.is_refusing = false;
    }

    /// Returns whether the member's process has closed any link that it had, and no other has taken its port.
    pub(crate) fn has_exited(&self) -> bool {
        self.is_refusing && !self.is_link_unclosed
    }

    /// Returns why no frames arrive, or `None` if there never was a link and no dial was refused.
    pub fn loss(&self, now: Instant) -> Option<Loss> {
        let silent = || self.had_link.then(|| Loss::Silent(now.since(self.heard)));
        if self.closed { Some(Loss::Closed) } else { silent() }
    }

    /// Returns whether no process listens at the member's address any more.
    pub fn is_gone(&self) -> bool {
        self.gone
    }

    /// Returns whether a redial has confirmed that no process listens at the member's address. If only a
    /// firewall rejected this node's dials, the member would have connected by itself in the meantime.
    pub(crate) fn is_confirmed_gone(&self) -> bool {
        self.refused >= 2
    }

    /// Returns the time at which the last frame arrived, or `None` if there never was a link.
    pub fn heard_at(&self) -> Option<Instant> {
        self.had_link.then_some(self.heard)
    }

    /// Subtracts `late`, the time for which this node was suspended, from the member's silence.
    pub fn forgive_suspension(&mut self, late: Duration, now: Instant) {
        self.heard = (self.heard + late).min(now);
        self.since = (self.since + late).min(now);
    }

    /// Returns the time at which the member will have been silent for `silence`. On a relaxed link, `silence`
    /// is multiplied by [`RELAXED_FACTOR`].
    pub fn silent_at(&self, silence: Duration) -> Instant {
        self.heard.max(self.since).plus(if self.relaxed { RELAXED_FACTOR } else { 1 }, silence)
    }

    /// Returns the member's health at `now`.
    pub fn health(&self, now: Instant, config: &Config) -> Health {
        if self.gone || now >= self.silent_at(config.silent_after) {
            Health::Silent
        } else if now >= self.silent_at(config.redial_after) {
            Health::Redial
        } else {
            Health::Fine
        }
    }

    /// Returns the time at which the health next changes if no frame arrives.
    pub fn deadline(&self, now: Instant, config: &Config) -> Instant {
        let redial = self.silent_at(config.redial_after);
        if redial > now { redial } else { self.silent_at(config.silent_after) }
    }
}
