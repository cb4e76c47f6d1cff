//! The arithmetic of one token bucket.
//!
//! The level of a bucket is a single number, the time at which it will be full again (the generic cell rate
//! algorithm, GCRA). Taking a permit moves that time forward by `period / limit`.

use super::events::{BucketId, Check, LimiterId, Record, Verdict};
use std::time::Duration;

/// A duration, or a time on this process's monotonic clock.
pub(super) type Nanos = u64;

pub(super) fn nanos(time: Duration) -> Nanos {
    time.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    limit: u32,
    interval: Nanos,
}

impl Rate {
    pub(super) fn of(check: &Check) -> Rate {
        // Rounding the interval up errs on the strict side.
        Rate { limit: check.limit, interval: nanos(check.period).div_ceil(check.limit.max(1).into()).max(1) }
    }

    /// Returns the time in which a bucket gains `permits`.
    fn time_for(self, permits: u32) -> Nanos {
        self.interval.saturating_mul(permits.into())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bucket {
    full_at: Nanos,
    /// The highest `full_at` so far. A refunded bucket is kept until then, like a tombstone, because an
    /// earlier owner may have a copy from before the refund.
    pub(super) expires_at: Nanos,
    /// Orders two versions of the bucket. Between refunds, `full_at` only grows.
    refunds: u64,
    pub(super) limiter: LimiterId,
}

impl Bucket {
    pub(super) fn full(limiter: LimiterId, now: Nanos) -> Bucket {
        Bucket { full_at: now, expires_at: now, refunds: 0, limiter }
    }

    pub(super) fn from_record(record: &Record, now: Nanos) -> Bucket {
        Bucket {
            full_at: now.saturating_add(record.full_in),
            expires_at: now.saturating_add(record.expires_in),
            refunds: record.refunds,
            limiter: record.limiter,
        }
    }

    pub(super) fn to_record(self, id: BucketId, now: Nanos) -> Record {
        Record {
            id,
            limiter: self.limiter,
            full_in: self.full_at.saturating_sub(now),
            expires_in: self.expires_at.saturating_sub(now),
            refunds: self.refunds,
        }
    }

    pub(super) fn take(&mut self, permits: u32, rate: Rate, now: Nanos) -> Verdict {
        let empty_at = now.saturating_add(rate.time_for(rate.limit));
        let full_at = self.full_at.max(now).saturating_add(rate.time_for(permits));
        if full_at > empty_at {
            return Verdict::Denied { retry_after: Duration::from_nanos(full_at - empty_at) };
        }
        self.full_at = full_at;
        self.expires_at = self.expires_at.max(full_at);
        Verdict::Allowed { remaining: self.remaining(rate, now) }
    }

    pub(super) fn refund(&mut self, permits: u32, rate: Rate, now: Nanos) -> Verdict {
        self.full_at = self.full_at.saturating_sub(rate.time_for(permits)).max(now);
        self.refunds = self.refunds.saturating_add((permits > 0).into());
        Verdict::Allowed { remaining: self.remaining(rate, now) }
    }

    /// Combines two versions of a bucket. If one descends from the other, the result is the descendant.
    pub(super) fn merge(self, other: Bucket, now: Nanos) -> Bucket {
        let [older, newer] = if self.refunds <= other.refunds { [self, other] } else { [other, self] };
        // The versions may also come from two sides of a partition. Refunds then cancel no more of the other
        // side's permits than their own side has taken.
        let refunded = if older.refunds < newer.refunds { newer.expires_at.saturating_sub(now) } else { 0 };
        Bucket {
            full_at: newer.full_at.max(older.full_at.saturating_sub(refunded)),
            expires_at: newer.expires_at.max(older.expires_at),
            ..newer
        }
    }

    fn remaining(&self, rate: Rate, now: Nanos) -> u32 {
        let used = self.full_at.saturating_sub(now).div_ceil(rate.interval);
        rate.limit.saturating_sub(used.try_into().unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::{Bucket, Rate};

    const RATE: Rate = Rate { limit: 5, interval: 100 };

    fn after_taking(permits: u32) -> Bucket {
        let mut bucket = Bucket::full(0, 0);
        bucket.take(permits, RATE, 0);
        bucket
    }

    #[test]
    fn merge_prefers_the_descendant_in_either_order() {
        let copy = after_taking(4);
        let mut descendant = copy;
        descendant.refund(5, RATE, 0);
        descendant.take(1, RATE, 0);
        assert_eq!([copy.merge(descendant, 0), descendant.merge(copy, 0)], [descendant; 2]);
    }

    #[test]
    fn refund_on_one_side_of_a_partition_does_not_reset_the_other() {
        let mut refunded = after_taking(1);
        refunded.refund(1, RATE, 0);
        assert_eq!(after_taking(5).merge(refunded, 0).remaining(RATE, 0), 1);
    }
}
