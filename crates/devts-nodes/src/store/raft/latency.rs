//! A slow disk: what the node does while a write takes long, and what the log says.

use crate::store::api::node::Store;
use crate::store::machine::Machine;
use crate::store::server::election::HEARTBEAT;
use devts::__private::warn;
use devts::Context;
use std::time::Duration;

/// A leader whose write takes longer, and four times as long as the one before, loses its office: its disk may hang.
const HANGS: Duration = Duration::from_secs(2);
/// The log mentions writes that take longer.
const SLOW: Duration = Duration::from_millis(500);
/// Longer writes count as this.
const LONGEST: Duration = Duration::from_secs(5);

/// A node that runs observes the time at every tick. A longer gap means that the process was paused.
const PAUSED: Duration = Duration::from_millis(250);

/// How long the disk takes.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    began: Duration,
    /// For the last write.
    took: Duration,
    /// When the next message is due that does not wait for the disk.
    next: Duration,
    /// When the node was last seen running.
    observed: Duration,
}

impl Pace {
    pub(crate) fn begin(&mut self, now: Duration) {
        self.began = now;
        self.observed = now;
        self.next = now + HEARTBEAT;
    }

    /// Excludes a pause of the process from the duration of the current write. A pause says nothing about the disk,
    /// and counting it would lengthen the election timeout just when the store needs a leader.
    pub(crate) fn observe(&mut self, now: Duration) {
        let gap = now - std::mem::replace(&mut self.observed, now);
        if gap > PAUSED {
            self.began += gap;
        }
    }

    /// The time that a candidate needs in addition: it stores its own vote, and then each voter its own.
    pub(crate) fn of_votes(&self) -> Duration {
        2 * self.took
    }

    /// Whether a write that still runs takes so long that the disk may hang.
    pub(crate) fn may_hang(&self, now: Duration) -> bool {
        now >= self.began + HANGS.max(4 * self.took)
    }

    /// Whether a heartbeat is due during a write.
    fn is_due(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next && !self.may_hang(now);
        if is_due {
            self.next = now + HEARTBEAT;
        }
        is_due
    }
}

impl<M: Machine> Store<M> {
    /// Heartbeats and their answers do not wait for a slow disk. Else the followers would elect one leader after the other.
    pub(crate) fn pulse(&mut self, cx: &mut Context<Store<M>>) {
        if !self.journal.is_writing() || !self.pace.is_due(cx.now()) {
            return;
        }
        let packets = self.replica.as_mut().map(|replica| replica.pulse()).unwrap_or_default();
        packets.into_iter().for_each(|(to, packet)| self.send(to, packet, cx));
    }

    /// A write has ended.
    pub(crate) fn has_written(&mut self, cx: &mut Context<Store<M>>) {
        self.pace.observe(cx.now());
        let took = self.pace.observed - self.pace.began;
        self.pace.took = took.min(LONGEST);
        if took > SLOW {
            let text = format!(
                "the disk of its store is slow: a write took {took:.1?}. Leases with a duration of less than ten times that can end"
            );
            warn(cx, module_path!(), "slow disk", text);
        }
    }
}
