//! The deadline of a requested stop, which all its phases and all nodes of a process share.
//!
//! The deadline is set at the signal. Each phase may use the time that the earlier ones have left, except for
//! a reserve for the later ones. The deadline moves only if a phase starts with less than its reserve,
//! because the program has allowed something to take longer.

use crate::config::STOP_TIMEOUT;
use std::time::Duration;

/// The time for requests and jobs. It covers the default grace period of a job, and recording its outcome.
/// With the two reserves, a stop ends a second before the 30 s that most supervisors allow.
pub(super) const WORK: Duration = Duration::from_secs(22);
/// The reserve for handing over to other processes.
pub(super) const STANDBY: Duration = Duration::from_secs(3);
/// The reserve in which all nodes leave the cluster.
pub(super) const LEAVE: Duration = Duration::from_secs(4);
/// What a leaving node keeps back for each node after it, so that one that hangs does not cost the others
/// their checkpoints.
const LEAVE_PER_NODE: Duration = Duration::from_millis(500);
/// The timeout for closing a stream.
const LINGER: Duration = Duration::from_secs(1);

/// Returns how much of the `remaining` time a node may use, if `later` nodes leave after it.
pub(crate) fn share(remaining: Duration, later: usize) -> Duration {
    let later = later as u32;
    remaining.saturating_sub(LEAVE_PER_NODE * later).max(remaining / (later + 1))
}

/// Returns whether the program has raised a node's `stop_timeout`. The time that such a node takes to leave
/// is added to the deadline.
pub(crate) fn is_raised(stop_timeout: Duration) -> bool {
    stop_timeout > STOP_TIMEOUT
}

/// The timeouts for the two steps in which a node leaves.
pub(crate) struct LeaveTimeouts {
    /// For the last turns, writes and acknowledgements.
    pub(crate) flush: Duration,
    /// For closing the streams.
    pub(crate) linger: Duration,
}

impl LeaveTimeouts {
    pub(super) fn new(stop_timeout: Duration, share: Option<Duration>) -> LeaveTimeouts {
        let share = share.filter(|_| !is_raised(stop_timeout)).unwrap_or(Duration::MAX);
        let linger = LINGER.min(share / 4);
        LeaveTimeouts { flush: stop_timeout.min(share - linger), linger }
    }
}
