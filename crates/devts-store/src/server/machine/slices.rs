//! Divides a backlog of the user's code into turns, between which the node handles its messages.
//!
//! Only the turn that was scheduled for it continues the backlog. If any turn did, each waiting message would
//! take a whole slice, and heartbeats would be as late as the backlog is long.

use std::time::Duration;

/// A slice is this many times as long as the pause before it, so the backlog gets most of a busy node's time.
const SHARE: u32 = 8;
const MAX_SLICE: Duration = Duration::from_millis(80);

#[derive(Debug, Default)]
pub(in crate::server) struct Slices {
    /// The end of the last slice, if that has left work.
    ended_at: Option<Duration>,
    is_paused: bool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct Slice {
    /// For how long the backlog has waited for this slice.
    pub(in crate::server) pause: Duration,
    /// No further work starts from this time on.
    pub(in crate::server) end: Duration,
}

impl Slices {
    pub(in crate::server) fn has_backlog(&self) -> bool {
        self.ended_at.is_some()
    }

    /// Returns whether the backlog waits for its scheduled turn.
    pub(in crate::server) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(in crate::server) fn begin(&mut self, shortest: Duration, now: Duration) -> Slice {
        let pause = self.ended_at.take().map_or(Duration::ZERO, |ended_at| now - ended_at);
        Slice { pause, end: now + (pause * SHARE).clamp(shortest, MAX_SLICE) }
    }

    /// Ends a slice that has left work. The caller must schedule a turn that calls
    /// [`resume`](Slices::resume).
    pub(in crate::server) fn pause(&mut self, now: Duration) {
        *self = Slices { ended_at: Some(now), is_paused: true };
    }

    /// `has_work` is `false` if the backlog has gone meanwhile.
    pub(in crate::server) fn resume(&mut self, has_work: bool) {
        *self = Slices { ended_at: self.ended_at.filter(|_| has_work), is_paused: false };
    }
}
