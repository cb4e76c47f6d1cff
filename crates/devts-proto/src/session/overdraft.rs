//! Lets a channel exceed its credit while its reader keeps up, so that it can fill a link with a long round
//! trip.
//!
//! A channel may overdraw by as much as its reader has consumed in about two round trips. An unread channel
//! thus stays within its initial window, and a slow reader is sent little more.
//!
//! A fast reader that pauses keeps what was in flight, so bounded memory rules out a full overdraft beside
//! any number of them. A fixed budget would leave nothing to the channels that come later. Instead, a
//! channel's [`share`] shrinks as the others hold more, and never reaches zero. The total then grows only
//! with the square root of their number: up to 1 024 channels overdraw by less than 10 MiB × √n.
//!
//! The sender decides, because credit cannot be revoked: if receivers granted larger windows from a shared
//! budget, idle channels would hold on to it.

use crate::config::{ADAPTIVE_CHANNEL_WINDOW, INITIAL_CHANNEL_WINDOW};
use crate::time::Instant;
use core::time::Duration;

/// The largest overdraft of one channel. Receivers enforce it, so it is part of the protocol.
pub(super) const CHANNEL_LIMIT: u64 = (ADAPTIVE_CHANNEL_WINDOW - INITIAL_CHANNEL_WINDOW) as u64;
/// The total overdraft of the channels to one peer up to which they do not limit each other.
const SOFT_LIMIT: u64 = 8 << 20;
/// The overdraft that a fast reader gets, whatever the other channels hold.
const MIN_SHARE: u64 = INITIAL_CHANNEL_WINDOW as u64;
/// Receivers return credit in steps of at least half a window.
const CREDIT_STEP: u64 = INITIAL_CHANNEL_WINDOW as u64 / 2;

/// The credit that a channel's reader has returned in the current and the previous period.
#[derive(Debug, Default)]
pub(super) struct ReadRate {
    started: Instant,
    current: u64,
    previous: u64,
}

impl ReadRate {
    pub(super) fn add(&mut self, now: Instant, period: Duration, credit: u64) {
        let age = now.since(self.started);
        if age >= period {
            let previous = if age < 2 * period { self.current } else { 0 };
            *self = ReadRate { started: now, current: 0, previous };
        }
        self.current = self.current.saturating_add(credit);
    }

    /// Returns by how much the channel may overdraw, if the other channels have overdrawn by `others`.
    pub(super) fn allowance(&self, others: u64) -> u64 {
        let read = self.current.max(self.previous);
        // Even the slowest reader returns one step within a period. Once memory is scarce, that step earns
        // nothing, or many slow readers would use up the share of the fast ones.
        let earned = if others < SOFT_LIMIT { read } else { read.saturating_sub(CREDIT_STEP) };
        earned.min(share(others))
    }
}

/// Returns the largest overdraft of a channel, if the other channels have overdrawn by `others`.
fn share(others: u64) -> u64 {
    (CHANNEL_LIMIT * SOFT_LIMIT / others.max(SOFT_LIMIT)).max(MIN_SHARE)
}
