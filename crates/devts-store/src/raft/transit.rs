//! Tracks the large appends that a leader has sent and no quorum has confirmed.
//!
//! Heartbeats queue up behind them. On a slow link, the followers would otherwise depose the leader, and its
//! successor would have to send the same entries again.

use super::message::{Body, Packet};
use super::timer::transfer_time;
use crate::storage::excerpt::payload_len;
use std::collections::VecDeque;
use std::time::Duration;

/// Smaller appends fit into the ordinary timeouts.
const MIN_BYTES: usize = 256 << 10;
/// The number of appends that are remembered. This bounds the extra time when no quorum confirms a round, but
/// a lagging follower is still being sent entries.
const MAX_APPENDS: usize = 64;

/// The round and the size of each append. The copies for all followers count, because they share the uplink.
#[derive(Debug, Default)]
pub(crate) struct Transit(VecDeque<(u64, usize)>);

impl Transit {
    pub(crate) fn on_sent(&mut self, packet: &Packet) {
        let Body::AppendEntries { entries, round, .. } = &packet.body else { return };
        let bytes = entries.iter().map(payload_len).sum();
        if bytes >= MIN_BYTES {
            if self.0.len() == MAX_APPENDS {
                self.0.pop_front();
            }
            self.0.push_back((*round, bytes));
        }
    }

    /// Returns how long the appends after the `confirmed` round may take.
    pub(crate) fn time_after(&self, confirmed: u64) -> Duration {
        let unconfirmed = self.0.iter().filter(|(round, _)| *round > confirmed);
        unconfirmed.map(|(_, bytes)| transfer_time(*bytes)).sum()
    }
}
