//! Leases: work that runs on one node at a time.
//!
//! A lease is a key in the map. Its holder renews it with a compare-and-swap.
//!
//! Mutual exclusion rests on two timers, and clocks of different nodes are never compared:
//!
//! * The holder considers the lease valid for its duration, counted from just before it *sent* the last
//!   successful renewal.
//! * Another node takes over only after it has seen no new version for 1.2 times the duration, counted from
//!   when it *received* the last one.
//!
//! The holder's timer starts earlier and is shorter, so its work is dropped before the next holder's starts,
//! as long as the clock rates differ by less than the margin.

pub(crate) mod abandoned_runs;
mod acquire;
mod admin;
mod ledger;
pub(crate) mod renew;

use crate::client::{Client, TIMEOUT};
use crate::storage::map::LEASES;
use crate::support::logging::warn_throttled;
use futures_util::future::{Either, select};
use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

/// The default lease duration.
const DURATION: Duration = Duration::from_secs(10);
const MAX_DURATION: Duration = Duration::from_hours(365 * 24);
/// The delay before a failed write is retried.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A named lease, whether or not this node holds it.
#[derive(Clone, Debug)]
pub(crate) struct LeaseClient {
    pub(crate) store: Client,
    key: String,
    duration: Duration,
}

impl LeaseClient {
    pub(crate) fn new(store: Client, name: &str) -> LeaseClient {
        LeaseClient { store: store.within(TIMEOUT), key: format!("{LEASES}{name}"), duration: DURATION }
    }

    pub(crate) fn duration(&self) -> Duration {
        self.duration
    }

    pub(crate) fn set_duration(&mut self, duration: Duration) {
        self.duration = duration.clamp(Duration::from_secs(1), MAX_DURATION);
    }

    pub(crate) fn name(&self) -> &str {
        self.key.strip_prefix(LEASES).unwrap_or_default()
    }

    /// Returns the timeout for one write of the lease. It leaves time for a second attempt, which reaches a
    /// new leader if the old one's disk hangs.
    pub(crate) fn write_timeout(&self) -> Duration {
        (self.duration / 2).min(TIMEOUT)
    }

    /// Logs a warning, at most once an hour per lease and `kind`.
    pub(crate) fn warn(&self, kind: &str, text: impl Display) {
        let kind = format!("{kind} {}", self.key);
        warn_throttled(self.store.node(), &kind, text);
    }

    /// Awaits the future, or returns `None` as soon as the node is draining.
    pub(crate) async fn unless_draining<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(self.store.node().draining()), pin!(future)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}
