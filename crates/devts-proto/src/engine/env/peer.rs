//! Per-peer state that outlives individual links: the session, acknowledgements, and the redial backoff.

use super::link::ConnectionId;
use super::receivers::Exclusion;
use crate::history::Cursor;
use crate::id::{Life, LinkId};
use crate::member::Liveness;
use crate::session::Session;
use crate::time::Instant;
use core::time::Duration;

/// The state of this node's relationship with one remote process.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) life: Life,
    pub(crate) session: Session,
    /// The active link.
    pub(crate) link: Option<LinkId>,
    /// The most recent active link. The next `Hello` names this link, to inform the peer that the link is
    /// lost.
    pub(crate) last_link: Option<ConnectionId>,
    /// Liveness based on frames from any link, including tunnels.
    pub(crate) any_link: Liveness,
    /// Liveness based on direct links only. This is what an observer reports.
    pub(crate) direct_link: Liveness,
    /// The peer has refused a link from this node. Until the peer sends a `Resume`, its frames do not count
    /// as a sign of life, since it may have removed this node from its view long ago.
    pub(crate) has_refused_us: bool,
    /// The peer has refused a send because it is stopping.
    pub(crate) is_stopping: bool,
    /// While a tunnel to the peer exists, no direct dial is attempted before this time. Set when either side
    /// refuses to admit the other.
    pub(crate) tunnel_until: Instant,
    pub(crate) redial: Backoff,
    /// Whether the last link was long-lived, and no dial has been refused or repeated since it was lost.
    pub(crate) is_first_redial: bool,
    /// The last of this node's events that the peer has acknowledged.
    pub(crate) acked: u64,
    /// The last of this node's events that had been sent when the previous link closed.
    sent_upto: u64,
    /// The number of events retransmitted to the peer.
    pub(crate) resent: u64,
    /// A link is kept until this time, even if the peer is not a neighbour.
    pub(crate) linked_until: Instant,
    /// Since when an on-demand link has been idle.
    pub(crate) idle_since: Option<Instant>,
    /// Event bytes from the peer that handlers have not consumed.
    pub(crate) unconsumed: usize,
    /// When handlers last consumed event bytes from this node id.
    pub(crate) consumed_at: Instant,
    /// Whether this node's emitters wait for the peer.
    pub(crate) exclusion: Exclusion,
    /// The incarnation number at which this node removed the peer, which the peer must refute.
    pub(crate) failed_at_incarnation: Option<u32>,
    /// Set if the peer is still in another node's view after this node has removed it.
    pub(crate) seen_elsewhere: Option<SeenElsewhere>,
}

/// The first and the latest time at which a removed member was seen in another node's view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeenElsewhere {
    pub(crate) since: Instant,
    pub(crate) last: Instant,
}

/// Exponential backoff: the time of the next dial, and the delay that follows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub(crate) at: Instant,
    pub(crate) delay: Duration,
}

impl Backoff {
    /// Schedules a dial at `at`, with an initial delay of `shortest` after it.
    pub(crate) fn at(at: Instant, shortest: Duration) -> Backoff {
        Backoff { at, delay: shortest }
    }

    /// Schedules the next dial and doubles the delay. `jitter` is a random number in `0..512` that adds ±25 %
    /// of jitter.
    pub(crate) fn back_off(&mut self, now: Instant, longest: Duration, jitter: u64) {
        let delay = self.delay.min(longest);
        self.at = now + delay * (768 + jitter as u32) / 1024;
        self.delay = (delay * 2).min(longest);
    }
}

impl Peer {
    pub(crate) fn new(now: Instant, life: Life, session: Session, acked: u64, redial: Backoff) -> Peer {
        Peer {
            life,
            session,
            link: None,
            last_link: None,
            any_link: Liveness::new(now),
            direct_link: Liveness::new(now),
            has_refused_us: false,
            is_stopping: false,
            tunnel_until: Instant::ZERO,
            redial,
            is_first_redial: false,
            acked,
            sent_upto: 0,
            resent: 0,
            linked_until: Instant::ZERO,
            idle_since: None,
            unconsumed: 0,
            consumed_at: now,
            exclusion: Exclusion::default(),
            failed_at_incarnation: None,
            seen_elsewhere: None,
        }
    }

    /// Records that a link was established. A direct link also resets the backoff.
    pub(crate) fn linked(&mut self, now: Instant, relayed: bool, shortest: Duration) {
        self.any_link.linked(now);
        if !relayed {
            self.direct_link.linked(now);
            self.redial.delay = shortest;
            self.is_first_redial = false;
        }
    }

    /// Switches between relaxed and normal heartbeats.
    pub(crate) fn set_relaxed(&mut self, now: Instant, relaxed: bool) {
        self.any_link.set_relaxed(now, relaxed);
        self.direct_link.set_relaxed(now, relaxed);
    }

    /// Resets the liveness of a peer without a link, so that its silence is measured from `now`.
    pub(crate) fn reset_liveness(&mut self, now: Instant) {
        self.any_link = Liveness::new(now);
        self.direct_link = Liveness::new(now);
    }

    /// Suspends direct dials for `longest` after an admission refusal, which may be temporary.
    pub(crate) fn suspend_direct_dials(&mut self, now: Instant, longest: Duration) {
        self.tunnel_until = now + longest;
    }

    /// Records that this peer was seen in another node's view. `since` is reset if the peer has not been seen
    /// for two grace periods.
    pub(crate) fn record_seen_elsewhere(&mut self, now: Instant, grace: Duration) {
        let before = self.seen_elsewhere.filter(|seen| now < seen.last + grace * 2);
        self.seen_elsewhere = Some(SeenElsewhere { since: before.map_or(now, |seen| seen.since), last: now });
    }

    /// Records the last event that was sent on a link that has closed.
    pub(crate) fn record_sent(&mut self, cursor: Option<&Cursor>) {
        self.sent_upto = cursor.map_or(self.sent_upto, |cursor| cursor.next - 1);
    }

    /// Records that sending resumes after `seq`, and counts the retransmitted events.
    pub(crate) fn resume_after(&mut self, seq: u64) {
        self.resent += self.sent_upto.saturating_sub(seq);
        self.sent_upto = seq;
    }
}
