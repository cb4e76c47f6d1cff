//! Caches frame checksums, since the same large batch of events (a *run*) is sent as an identical frame on
//! many links.

use crate::id::Life;
use alloc::collections::VecDeque;

/// Minimum size of a cached run. For a shorter run, computing the checksum is faster than a lookup.
const MIN_CACHED_LEN: usize = 8 * 1024;
/// Number of cached checksums: several times the number of runs in one write.
const CAPACITY: usize = 32;

/// Cache key: origin, first sequence number, event count and length. This is unique because events are
/// immutable.
type RunKey = (Life, u64, u32, usize);

/// A FIFO cache of the checksums of recently sent runs.
#[derive(Debug, Default)]
pub(crate) struct ChecksumCache {
    recent: VecDeque<(RunKey, u32)>,
}

impl ChecksumCache {
    /// Returns the checksum of the run's frame, calling `sum` on a cache miss.
    pub(crate) fn get_or_compute(&mut self, run: RunKey, sum: impl FnOnce() -> u32) -> u32 {
        if run.3 < MIN_CACHED_LEN {
            return sum();
        }
        if let Some((_, sum)) = self.recent.iter().find(|(known, _)| *known == run) {
            return *sum;
        }
        let sum = sum();
        if self.recent.len() == CAPACITY {
            self.recent.pop_front();
        }
        self.recent.push_back((run, sum));
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum::crc32c;
    use crate::id::NodeId;

    #[test]
    fn checksum_of_a_long_run_is_cached_until_evicted() {
        let life = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let mut sums = ChecksumCache::default();
        let frame = [1; 9];
        let other = [2; 9];
        let mut checksum_of = |first: u64, len: usize, frame: &[u8]| {
            sums.get_or_compute((life, first, 1, len), || crc32c(0, frame))
        };
        let sum = crc32c(0, &frame);
        assert_eq!(
            [checksum_of(1, MIN_CACHED_LEN, &frame), checksum_of(1, MIN_CACHED_LEN, &other)],
            [sum; 2],
            "the second lookup is a cache hit"
        );
        assert_ne!(checksum_of(1, MIN_CACHED_LEN + 1, &other), sum);
        assert_eq!(
            [checksum_of(1, 9, &frame), checksum_of(1, 9, &other)],
            [sum, crc32c(0, &other)],
            "short runs are not cached"
        );
        (2..=CAPACITY as u64 + 1)
            .for_each(|first| assert_eq!(checksum_of(first, MIN_CACHED_LEN, &frame), sum));
        assert_ne!(checksum_of(1, MIN_CACHED_LEN, &other), sum);
    }
}
