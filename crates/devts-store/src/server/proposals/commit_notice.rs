//! Decides when the leader sends its commit index in a message of its own.
//!
//! Callers and observers on a follower wait for that index, so it must not wait for a heartbeat. But in a
//! busy store the next append carries it in a moment, and a further round of messages would only delay that
//! append.

use crate::raft::replica::Replica;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::Position;
use std::time::Duration;

/// The store is busy if commands are committed at shorter intervals than this.
const BUSY: Duration = Duration::from_millis(5);
/// How long the commit index then waits for an append. Each expiry of the timer costs a turn, so the delay
/// spans several commits.
const DELAY: Duration = Duration::from_millis(3);

#[derive(Debug, Default)]
pub(super) struct CommitNotice {
    /// The last index that this leader has reported in response to the commands of a follower.
    forwarded_until: u64,
    busy_until: Duration,
    is_scheduled: bool,
}

/// When a notice is to be sent.
enum Due {
    Now,
    AfterDelay,
}

impl CommitNotice {
    pub(super) fn on_forwarded(&mut self, index: u64) {
        self.forwarded_until = index;
    }

    /// Returns `None` if the entries that follow `after` need no notice, or one is already scheduled.
    fn on_applied(&mut self, after: Position, replica: &Replica, cx: &Cx) -> Option<Due> {
        // A follower holds back its next commands until it has applied those that it has sent, or else an
        // entry of the new term.
        let is_awaited = after.index < self.forwarded_until || after.term < replica.term();
        if !is_awaited && replica.map().machine.last() <= after.index {
            return None; // a write to the map gets its outcome in the leader's response
        }
        let now = cx.now();
        let is_busy = now < std::mem::replace(&mut self.busy_until, now + BUSY);
        if is_awaited || !is_busy {
            return Some(Due::Now);
        }
        (!std::mem::replace(&mut self.is_scheduled, true)).then_some(Due::AfterDelay)
    }
}

impl Member {
    /// Called when this node has applied the entries that follow the position `after`.
    pub(in crate::server) fn announce_commit(&mut self, after: Position, cx: &Cx) {
        if !self.replica.is_leader() {
            return;
        }
        match self.proposals.commit_notice.on_applied(after, &self.replica, cx) {
            None => {}
            Some(Due::Now) => self.replica.broadcast_commit(),
            Some(Due::AfterDelay) => self.then(cx, cx.sleep(DELAY), |member, common, cx, ()| {
                member.proposals.commit_notice.is_scheduled = false;
                member.replica.broadcast_commit();
                member.advance(common, cx)
            }),
        }
    }
}
