//! The token buckets of the keys that this hub owns.
//!
//! A bucket is a single number, the time at which it will be full again (the generic cell rate algorithm,
//! GCRA). Taking a permit moves that time forward by `period / limit`. A full bucket is the same as no
//! bucket, so it can be removed. No other bucket is ever removed, because that would reset its key's limit.

use super::events::{Check, Verdict};
use devts::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// How many full buckets each check removes. It exceeds the one bucket that a check can add, so removal keeps
/// up with any load.
const EXPIRED_PER_CHECK: usize = 2;
/// How many full buckets each tick removes. It bounds the duration of that turn.
const EXPIRED_PER_TICK: usize = 20_000;

/// Names and keys are stored as hashes, so that a bucket has a fixed size. A collision makes two keys share
/// a bucket, which can only make their limits stricter.
type Fingerprint = u64;
/// A duration, or a time on this process's monotonic clock.
type Nanos = u64;

#[derive(Debug)]
struct Bucket {
    full_at: Nanos,
    limiter: Fingerprint,
}

#[derive(Debug)]
pub(crate) struct Buckets {
    pub(crate) capacity: usize,
    /// Mixed into every fingerprint, so that a client cannot precompute keys that collide.
    pub(crate) salt: u64,
    buckets: BTreeMap<Fingerprint, Bucket>,
    /// Invariant: contains exactly the `full_at` and the key of each bucket.
    expiry: BTreeSet<(Nanos, Fingerprint)>,
    /// The number of buckets of each limiter that has any.
    counts: BTreeMap<Fingerprint, usize>,
    denied: u64,
    overflows: u64,
}

impl Buckets {
    pub(crate) fn new(capacity: usize) -> Buckets {
        Buckets {
            capacity,
            salt: 0,
            buckets: BTreeMap::new(),
            expiry: BTreeSet::new(),
            counts: BTreeMap::new(),
            denied: 0,
            overflows: 0,
        }
    }

    /// Takes a permit from the key's bucket, if it has one.
    pub(crate) fn check(&mut self, check: &Check, now: Duration) -> Verdict {
        let now = nanos(now);
        self.expire(now, EXPIRED_PER_CHECK);

        // The rate is part of the fingerprint, so two rates under one name never share a bucket.
        let key = self.fingerprint(check);
        let limiter = self.fingerprint(&check.limiter);
        let previous = self.buckets.get(&key).map(|bucket| bucket.full_at);
        if previous.is_none() && !self.can_grow(limiter) {
            self.overflows += 1;
            return Verdict::TooManyKeys;
        }

        // Rounding the interval up errs on the strict side.
        let interval = nanos(check.period).div_ceil(check.limit.max(1).into()).max(1);
        let empty_at = now.saturating_add(interval.saturating_mul(check.limit.into()));
        let full_at = previous.unwrap_or(now).max(now).saturating_add(interval);
        if full_at > empty_at {
            self.denied += 1;
            return Verdict::Denied { retry_after: Duration::from_nanos(full_at - empty_at) };
        }
        self.store(key, Bucket { full_at, limiter });
        Verdict::Allowed { remaining: u32::try_from((empty_at - full_at) / interval).unwrap_or(u32::MAX) }
    }

    /// Frees the buckets of idle keys, and updates the gauges.
    pub(crate) fn tick(&mut self, cluster: &Cluster) {
        self.expire(nanos(cluster.now()), EXPIRED_PER_TICK);
        let keys = self.buckets.len() as u64;
        cluster.set_gauge("devts_hub_rate_limit_keys", "rate limit keys that this node stores", keys);
        cluster.set_gauge("devts_hub_rate_limit_denied", "checks that this node denied", self.denied);
        let text = "checks that failed because this node had no capacity for a new key";
        cluster.set_gauge("devts_hub_rate_limit_overflows", text, self.overflows);
    }

    /// A limiter may grow while it uses less than the remaining free space. A flood of keys therefore takes
    /// at most half of the capacity, and leaves the rest to the other limiters.
    fn can_grow(&self, limiter: Fingerprint) -> bool {
        let free = self.capacity.saturating_sub(self.buckets.len());
        self.counts.get(&limiter).copied().unwrap_or(0) < free
    }

    fn store(&mut self, key: Fingerprint, bucket: Bucket) {
        self.remove(key);
        self.expiry.insert((bucket.full_at, key));
        *self.counts.entry(bucket.limiter).or_default() += 1;
        self.buckets.insert(key, bucket);
    }

    fn remove(&mut self, key: Fingerprint) {
        let Some(bucket) = self.buckets.remove(&key) else { return };
        self.expiry.remove(&(bucket.full_at, key));
        match self.counts.get_mut(&bucket.limiter) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.counts.remove(&bucket.limiter),
        }
    }

    /// Removes up to `max` buckets that are full again.
    fn expire(&mut self, now: Nanos, max: usize) {
        for _ in 0..max {
            match self.expiry.first() {
                Some(&(full_at, key)) if full_at <= now => self.remove(key),
                _ => return,
            }
        }
    }

    /// Fingerprints never leave the process, so they need not be stable across builds.
    fn fingerprint(&self, value: &impl Hash) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        (self.salt, value).hash(&mut hasher);
        hasher.finish()
    }
}

fn nanos(time: Duration) -> Nanos {
    time.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Buckets, Check, Verdict, nanos};
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn five_per_minute(limiter: &str, key: u32) -> Check {
        Check { limiter: limiter.into(), limit: 5, period: 60 * SECOND, key: key.to_string().into() }
    }

    #[test]
    fn bucket_allows_a_burst_and_then_one_check_per_interval() {
        let mut buckets = Buckets::new(10);
        let check = five_per_minute("login", 0);
        for remaining in (0..5).rev() {
            assert_eq!(buckets.check(&check, SECOND), Verdict::Allowed { remaining });
        }
        assert_eq!(buckets.check(&check, SECOND), Verdict::Denied { retry_after: 12 * SECOND });
        assert_eq!(buckets.check(&check, 12 * SECOND), Verdict::Denied { retry_after: SECOND });
        assert_eq!(buckets.check(&check, 13 * SECOND), Verdict::Allowed { remaining: 0 });
        assert_eq!(buckets.check(&check, 1000 * SECOND), Verdict::Allowed { remaining: 4 });
    }

    #[test]
    fn flood_of_keys_resets_no_limit_and_starves_no_other_limiter() {
        let mut buckets = Buckets::new(1000);
        let victim = five_per_minute("login", 0);
        (0..5).for_each(|_| _ = buckets.check(&victim, SECOND));

        let flood = (1..10_000).map(|key| buckets.check(&five_per_minute("login", key), SECOND));
        assert_eq!(flood.filter(|verdict| *verdict != Verdict::TooManyKeys).count(), 499);
        assert_eq!(buckets.check(&victim, SECOND), Verdict::Denied { retry_after: 12 * SECOND });
        assert_eq!(buckets.check(&five_per_minute("search", 0), SECOND), Verdict::Allowed { remaining: 4 });

        // The keys of the flood took one permit each, so they expire after one interval.
        let newcomer = five_per_minute("login", 10_000);
        assert_eq!(buckets.check(&newcomer, 13 * SECOND), Verdict::Allowed { remaining: 4 });
        buckets.expire(nanos(61 * SECOND), usize::MAX);
        assert!(buckets.buckets.is_empty() && buckets.expiry.is_empty() && buckets.counts.is_empty());
    }

    #[test]
    fn capacity_holds_for_any_number_of_limiters() {
        let mut buckets = Buckets::new(100);
        (0..1000).for_each(|name| _ = buckets.check(&five_per_minute(&name.to_string(), 0), SECOND));
        assert_eq!(buckets.buckets.len(), 100);
    }
}
