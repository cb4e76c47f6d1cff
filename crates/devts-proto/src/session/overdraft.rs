//! Lets a channel exceed its credit while its reader keeps up, so that it can fill a link with a long round
//! trip.
//!
//! A channel may overdraw by as much as its reader has consumed in about two round trips. An unread channel
//! thus stays within its initial window, and a slow reader is sent little more. The channels of a session
//! also share [`SESSION_LIMIT`], in case many fast readers stall at once.
//!
//! The sender decides, because credit cannot be revoked: if receivers granted larger windows from a shared
//! budget, idle channels would hold on to it.

use crate::config::{ADAPTIVE_CHANNEL_WINDOW, INITIAL_CHANNEL_WINDOW};
use crate::time::Instant;
use core::time::Duration;

/// The largest overdraft of one channel. Receivers enforce it, so it is part of the protocol.
pub(super) const CHANNEL_LIMIT: u64 = (ADAPTIVE_CHANNEL_WINDOW - INITIAL_CHANNEL_WINDOW) as u64;
/// The largest total overdraft of the channels to one peer.
pub(super) const SESSION_LIMIT: u64 = 8 << 20;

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
        self.current.max(self.previous).min(CHANNEL_LIMIT).min(SESSION_LIMIT.saturating_sub(others))
    }
}
