//! The time by which commands and schedules run, and the warnings about clocks that disagree with it.

use crate::machine::clock::{self, Clocks};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use std::time::Duration;

/// A schedule waits for its node's wall clock if that is behind the median by no more than this.
const MAX_LAG: Duration = Duration::from_secs(1);

impl Server {
    /// Returns the time that a command would get if this node issued it now.
    pub(crate) fn time(&self, cx: &Cx) -> Duration {
        let agreed = self.common.machine.time();
        self.common.clocks.time(cx.wall(), cx.now(), agreed).max(agreed)
    }

    /// Keeps the time running while it is ahead of the clocks.
    pub(in crate::server) fn observe_time(&mut self, cx: &Cx) {
        let Common { clocks, machine, .. } = &mut self.common;
        let index = self.phase.replica().map_or(0, |replica| replica.map().machine.last());
        let median = clocks.median(cx.wall(), cx.now(), machine.time());
        clocks.stall.observe(median, machine.time(), index, cx.now());
    }

    /// Returns the time by which schedules run, or `None` until this node has read a quorum of clocks.
    /// A clock that is behind `reached` counts as set back.
    ///
    /// Unlike the time of commands, this one follows the clocks back after most of them were ahead.
    pub(crate) fn time_for_schedules(&self, reached: Duration, cx: &Cx) -> Option<Duration> {
        let wall = cx.wall();
        let median = self.common.clocks.median(wall, cx.now(), reached);
        // A job that reads its node's clock should not find that its due time is still to come.
        let time = if median > wall + MAX_LAG { median } else { median.min(wall) };
        self.phase.member()?.has_quorum_of_clocks(&self.common.clocks).then_some(time)
    }

    /// Returns whether this node has read the clock of every running voter and spare.
    pub(crate) fn has_all_clocks(&self, cx: &Cx) -> bool {
        self.holds_for_all_clocks(Clocks::has_reading, cx)
    }

    /// Returns whether a peer's clock counts for commands, and this node has yet to request it.
    pub(in crate::server) fn must_request_clocks(&self, cx: &Cx) -> bool {
        !self.common.machine_type.is_none() && !self.holds_for_all_clocks(Clocks::was_requested, cx)
    }

    /// Like [`Server::has_all_clocks`], but does not wait for a peer whose request has failed.
    pub(in crate::server) fn have_clock_requests_completed(&self, cx: &Cx) -> bool {
        self.holds_for_all_clocks(Clocks::has_request_completed, cx)
    }

    fn holds_for_all_clocks(&self, holds: fn(&Clocks, DiskId) -> bool, cx: &Cx) -> bool {
        let Some(member) = self.phase.member() else { return true };
        let peers = member.peer_processes(cx);
        peers.iter().all(|(disk, _)| holds(&self.common.clocks, *disk) || member.is_non_voter(*disk))
    }
}

impl Common {
    pub(super) fn check_majority_of_clocks(&self, cx: &Cx) {
        let (earlier, later) = self.clocks.middle(cx.wall(), cx.now());
        let offset = later - earlier;
        if offset > clock::TOLERANCE && self.jobs.has_schedules() {
            let text = format!(
                "the wall clocks of the store's nodes differ by {offset:.0?}, and no majority shows which is \
                 right, so schedules may run early or late by that much. Check the time synchronisation of \
                 these machines"
            );
            warn_throttled(cx, "clock majority", text);
        }
    }

    pub(super) fn check_clock(&self, cx: &Cx) {
        let wall = cx.wall();
        let median = self.clocks.median(wall, cx.now(), self.machine.time());
        let offset = wall.abs_diff(median);
        if offset > clock::TOLERANCE {
            let direction = if wall > median { "ahead of" } else { "behind" };
            let text = format!(
                "the wall clock of this node is {offset:.0?} {direction} the median of its store's nodes. \
                 Commands and schedules use the median; check the time synchronisation of these machines"
            );
            warn_throttled(cx, "clock offset", text);
        }
        // This can only happen in a single-node store, or with a majority of wrong clocks.
        let ahead = self.machine.time().saturating_sub(median.max(wall));
        if ahead > clock::TOLERANCE {
            let text = format!(
                "a command of `{}` has a time that is {ahead:.0?} in the future, and `At::time` stays ahead \
                 until the clocks catch up. Check the time synchronisation of the store's machines",
                self.machine_type.name
            );
            warn_throttled(cx, "frozen time", text);
        }
    }
}
