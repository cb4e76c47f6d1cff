//! Decides when the leader sends its commit index in a message of its own.
//!
//! Callers and observers on a follower wait for that index, so it must not wait for a heartbeat. But in a
//! busy store the next append carries it in a moment, and a further round of messages would only delay that
//! append.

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
pub(in crate::server) struct Announcement {
    /// The last index that this leader has reported in response to the commands of a follower.
    forwarded_until: u64,
    busy_until: Duration,
    is_scheduled: bool,
}

impl Announcement {
    pub(in crate::server) fn on_forwarded(&mut self, index: u64) {
        self.forwarded_until = index;
    }
}

impl Member {
    /// Called when this node has applied the entries that follow the position `after`.
    pub(in crate::server) fn announce_commit(&mut self, after: Position, cx: &Cx) {
        if !self.replica.is_leader() {
            return;
        }
        let announcement = &mut self.announcement;
        // A follower holds back its next commands until it has applied those that it has sent, or else an
        // entry of the new term.
        let is_awaited = after.index < announcement.forwarded_until || after.term < self.replica.term();
        if !is_awaited && self.replica.map().machine.last() <= after.index {
            return; // a write to the map gets its outcome in the leader's response
        }
        let now = cx.now();
        let is_busy = now < std::mem::replace(&mut announcement.busy_until, now + BUSY);
        if is_awaited || !is_busy {
            self.replica.broadcast_commit();
        } else if !std::mem::replace(&mut announcement.is_scheduled, true) {
            self.then(cx, cx.sleep(DELAY), |member, common, cx, ()| {
                member.announcement.is_scheduled = false;
                member.replica.broadcast_commit();
                member.advance(common, cx)
            });
        }
    }
}
