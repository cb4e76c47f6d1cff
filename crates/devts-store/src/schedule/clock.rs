//! The time by which a schedule runs: the median of the wall clocks of the store's nodes.
//!
//! A due time starts at most once, so a holder that trusted its own clock could use up times that are still
//! to come.

use crate::error::StoreError;
use crate::lease::LeaseClient;
use std::time::Duration;

/// How long a new holder waits for the clocks of all running nodes, before a quorum of them is enough.
const ALL_CLOCKS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a holder waits for a quorum of clocks before it logs a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Clock {
    lease: LeaseClient,
    /// The last reading. Of two clocks that disagree, the earlier one counts unless it is behind this time.
    time: Duration,
    /// The node's monotonic clock at that reading.
    read_at: Duration,
    created_at: Duration,
}

impl Clock {
    /// Starts at this node's own wall clock. If two clocks disagree already, nothing shows which one is
    /// wrong: even the time of the last run may have come from the wrong one.
    pub(super) fn new(lease: &LeaseClient) -> Clock {
        let node = lease.store.node();
        Clock { lease: lease.clone(), time: node.wall(), read_at: node.now(), created_at: node.now() }
    }

    /// Returns the time since the Unix epoch. Waits while too few clocks are known, which ends with the lease
    /// if the other nodes cannot be reached.
    pub(super) async fn read(&mut self) -> Result<Duration, StoreError> {
        let node = self.lease.store.node();
        let started = node.now();
        loop {
            let reached = self.time;
            let needs_all = node.now() < self.created_at + ALL_CLOCKS_TIMEOUT;
            let reading = node.with(move |server, cx| {
                let time = server.time_for_schedules(reached, cx)?;
                (!needs_all || server.has_all_clocks(cx)).then(|| (time, cx.now()))
            });
            if let Some((time, read_at)) = reading.await? {
                self.time = time;
                self.read_at = read_at;
                return Ok(time);
            }
            if node.now() >= started + WARN_AFTER {
                let text = format!(
                    "the schedules of the lease {:?} are waiting, because this node cannot read the clocks of a \
                     quorum of its store's nodes. Check its connections to them",
                    self.lease.name()
                );
                self.lease.warn("clocks", text);
            }
            node.sleep(RETRY_DELAY).await;
        }
    }

    /// Extrapolates the last reading to the present.
    pub(super) fn estimate(&self) -> Duration {
        self.time + (self.lease.store.node().now() - self.read_at)
    }
}
