//! [`Member::may`]: what the health of a replica allows it to do.
//!
//! The inputs are a full disk, a hung write, the [`State`] of the replica's monitor, the condition of its
//! state machine, and a suspended vote. Whether an action is safe is a separate question: Raft decides that,
//! and [`rules::voting`](crate::rules::voting) for the votes of a disk that may have been rolled back.

use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use devts::__private::health::State;
use std::time::Duration;

/// The duties that also depend on the state machine take [`Common`], which owns it.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) enum Duty<'a> {
    /// Get requests from the load balancer.
    Serve(&'a Common),
    /// Send Raft messages, which includes votes. A node that may not is *silent*: it neither leads nor
    /// follows, so that its peers elect another one.
    Replicate,
    /// Confirm a leader for a read, and count as a working voter when another one wants to leave.
    Attest,
    /// Campaign in a store without a leader, and lead it. Even a failed replica is better than none.
    Lead,
    /// Lead without asking a peer to take over.
    KeepLeading(&'a Common),
    /// Take over from a running leader that is unwell.
    TakeOver(&'a Common),
    /// Take over from a running leader because the program has requested that.
    TakeOverOnRequest(&'a Common),
    /// Count towards the failures that the store tolerates.
    CountAsAvailable(&'a Common),
}

impl Member {
    /// Each duty evaluates only its own inputs, because every batch asks for some of them.
    #[inline]
    pub(in crate::server) fn may(&self, duty: Duty<'_>, now: Duration) -> bool {
        let has_space = !self.persistence.is_full();
        let can_write = || has_space && !self.persistence.may_hang(now);
        let keeps_up = || self.health.state() < State::Behind;
        // A node that abstains may have forgotten a later term.
        let has_vote = || !self.known.rollback.is_abstaining();
        let can_take_over = |common: &Common| has_space && keeps_up() && common.host.can_take_over(self, now);
        match duty {
            Duty::Serve(common) => {
                has_space && keeps_up() && common.host.problem(Some(&self.replica)).is_none()
            }
            Duty::Replicate => can_write(),
            Duty::Attest => can_write() && has_vote(),
            Duty::Lead => has_space,
            Duty::KeepLeading(common) => {
                !self.hinders_peers(common, now) && !common.host.is_broken(&self.replica, now)
            }
            Duty::TakeOver(common) => can_take_over(common),
            Duty::TakeOverOnRequest(common) => self.health.state() == State::Well && can_take_over(common),
            Duty::CountAsAvailable(common) => {
                !common.is_disk_full(Some(self))
                    && keeps_up()
                    && has_vote()
                    && common.host.has_state(&self.replica)
            }
        }
    }

    /// Returns whether a disk counts towards the failures that the store tolerates. A peer does not report
    /// all inputs of [`Duty::CountAsAvailable`], so only its state and its vote are judged.
    pub(super) fn counts_as_available(&self, disk: DiskId, common: &Common, cx: &Cx) -> bool {
        match disk == self.known.me {
            true => self.may(Duty::CountAsAvailable(common), cx.now()),
            false => self.state_of(disk, cx) < State::Behind && !self.abstains(disk, cx.now()),
        }
    }

    /// Returns whether this node, as the leader, would delay the commands of its peers.
    ///
    /// A disk machine that is behind does not hinder the log, until its backlog is full. That refuses the
    /// commands of all nodes, so it counts even if most peers have such a backlog too.
    fn hinders_peers(&self, common: &Common, now: Duration) -> bool {
        let host = &common.host;
        let is_clogged = host.backlog_refusal().is_some();
        let hinders_log = host.applies_in_turns() || is_clogged || !self.is_machine_behind(common);
        match self.health.state() {
            State::Well => is_clogged && self.health.hangs(now),
            State::Behind => self.health.is_slow() || (hinders_log && !self.health.is_on_probation()),
            State::Slow | State::Failed => true,
        }
    }
}

impl Common {
    /// Returns whether the journal or the state machine is waiting for free space. Calls then fail with
    /// `StorageFull`.
    pub(in crate::server) fn is_disk_full(&self, member: Option<&Member>) -> bool {
        member.is_some_and(|member| member.persistence.is_full()) || self.host.is_disk_full()
    }
}
