//! Decides when a lagging follower is sent its next batch of entries, and how large that batch is.
//!
//! A follower drops entries while its state machine or its disk is behind. Each loss halves the batch size,
//! which regains a sixteenth of what the follower accepts. In the long run, lost batches therefore add at
//! most an eighth to the traffic. At the start and after each loss, single entries serve as probes.

use super::MAX_BURST;
use std::time::Duration;

const MIN_BATCH: usize = 64 << 10;
/// The delay after a lost probe, for each of its bytes. A single entry can be as large as a batch.
const DELAY_PER_BYTE: Duration = Duration::from_micros(1);

#[derive(Debug)]
pub(super) struct Pace {
    batch_bytes: usize,
    /// The round and the size of the batch that has not been acknowledged.
    in_flight: Option<(u64, usize)>,
    /// When the next probe is due. `None` while the follower accepts entries.
    probe_at: Option<Duration>,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { batch_bytes: MAX_BURST, in_flight: None, probe_at: Some(Duration::ZERO) }
    }
}

impl Pace {
    pub(super) fn sent(&mut self, round: u64, bytes: usize) {
        self.in_flight = Some((round, bytes));
    }

    /// Records progress. If a batch only seemed lost during a slow write, this also restores the batch size.
    pub(super) fn accepted(&mut self, bytes: usize) {
        let batch_bytes = (self.batch_bytes.max(bytes) + bytes / 16).min(MAX_BURST);
        *self = Pace { batch_bytes, in_flight: None, probe_at: None };
    }

    /// Returns how many bytes may be sent to a follower that has echoed this round, or `None` to wait.
    pub(super) fn budget(&mut self, echoed: u64, now: Duration) -> Option<usize> {
        if let Some((_, lost)) = self.in_flight.take_if(|(round, _)| echoed >= *round) {
            if self.probe_at.is_some() {
                self.probe_at = Some(now + DELAY_PER_BYTE * lost as u32);
            } else {
                self.batch_bytes = (self.batch_bytes / 2).max(MIN_BATCH);
                self.probe_at = Some(now);
            }
        }
        match self.probe_at {
            _ if self.in_flight.is_some() => None,
            Some(due) => (now >= due).then_some(0),
            None => Some(self.batch_bytes),
        }
    }
}
