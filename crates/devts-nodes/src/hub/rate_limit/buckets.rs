//! The buckets that this hub stores, within its capacity.
//!
//! A full bucket is the same as no bucket, so it can be removed. No other bucket of the hub's own keys is
//! ever removed, because that would reset a limit. A bucket that has been handed over stays as a *copy*, in
//! case its new owner fails. Copies are evicted when their space is needed.

use super::bucket::{Bucket, Nanos, Rate, nanos};
use super::events::{BucketId, Check, LimiterId, Operation, Record, Verdict};
use devts::Cluster;
use devts::toolkit::report_usage;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

/// How many full buckets each check removes. It exceeds the one bucket that a check can add, so removal keeps
/// up with any load.
const EXPIRED_PER_CHECK: usize = 2;
/// How many full buckets each tick removes. It bounds the duration of that turn.
const EXPIRED_PER_TICK: usize = 20_000;
/// How many times the free space a limiter may use through hand-overs, which is three quarters of the
/// capacity. It exceeds the share for new keys, so that a full hub can still take over from another.
const HAND_OVER_SHARE: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Own,
    Copy,
}

type Expiry = BTreeSet<(Nanos, BucketId)>;

#[derive(Debug, Default)]
pub(super) struct Buckets {
    pub(super) capacity: usize,
    buckets: BTreeMap<BucketId, (Bucket, Role)>,
    /// Invariant: `own` and `copies` contain exactly the `expires_at` and the id of each bucket in that role.
    own: Expiry,
    copies: Expiry,
    /// The number of own buckets of each limiter that has any.
    counts: BTreeMap<LimiterId, usize>,
    /// The id and the name of the limiter with the most buckets, among those that are being checked.
    largest: (LimiterId, String),
    denied: u64,
    overflows: u64,
}

impl Buckets {
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    pub(super) fn get(&self, id: BucketId, now: Duration) -> Option<Bucket> {
        self.buckets.get(&id).map(|(bucket, _)| *bucket).filter(|bucket| bucket.expires_at > nanos(now))
    }

    pub(super) fn apply(
        &mut self,
        check: &Check,
        id: BucketId,
        operation: Operation,
        now: Duration,
    ) -> Verdict {
        self.expire(nanos(now), EXPIRED_PER_CHECK);
        let verdict = self.update(check, id, now, |bucket, rate, now| match operation {
            Operation::Take(permits) => bucket.take(permits, rate, now),
            Operation::Refund(permits) => bucket.refund(permits, rate, now),
        });
        self.overflows += u64::from(verdict.is_none());
        self.denied += u64::from(matches!(verdict, Some(Verdict::Denied { .. })));
        verdict.unwrap_or(Verdict::TooManyKeys)
    }

    /// Changes a bucket. Returns `None` if the result needs to be stored, and there is no capacity for it.
    pub(super) fn update<T>(
        &mut self,
        check: &Check,
        id: BucketId,
        now: Duration,
        change: impl FnOnce(&mut Bucket, Rate, Nanos) -> T,
    ) -> Option<T> {
        let mut bucket = self.get(id, now).unwrap_or_else(|| Bucket::full(check.limiter_id(), nanos(now)));
        let result = change(&mut bucket, Rate::of(check), nanos(now));
        if bucket.expires_at <= nanos(now) {
            return Some(result);
        }
        if !self.has_space_for(id, bucket.limiter, 1) {
            return None;
        }
        self.store(id, bucket, Role::Own);
        if bucket.limiter != self.largest.0 && self.count(bucket.limiter) > self.count(self.largest.0) {
            self.largest = (bucket.limiter, check.limiter.clone());
        }
        Some(result)
    }

    pub(super) fn export(&self, id: BucketId, now: Duration) -> Option<Record> {
        self.get(id, now).map(|bucket| bucket.to_record(id, nanos(now)))
    }

    /// Merges a bucket from another hub. Returns `false` if there is no capacity for it.
    pub(super) fn import(&mut self, record: &Record, now: Duration) -> bool {
        let received = Bucket::from_record(record, nanos(now));
        let bucket = self.get(record.id, now).map_or(received, |bucket| bucket.merge(received, nanos(now)));
        let has_space = self.has_space_for(record.id, bucket.limiter, HAND_OVER_SHARE);
        if has_space {
            self.store(record.id, bucket, Role::Own);
        }
        has_space
    }

    /// Lists the buckets after `cursor`, in the order of their ids.
    pub(super) fn after(&self, cursor: Option<BucketId>) -> impl Iterator<Item = (BucketId, Role)> {
        let start = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        self.buckets.range((start, Bound::Unbounded)).map(|(id, (_, role))| (*id, *role))
    }

    pub(super) fn set_role(&mut self, id: BucketId, role: Role) {
        if let Some(&(bucket, _)) = self.buckets.get(&id) {
            self.store(id, bucket, role);
        }
    }

    /// Frees the buckets of idle keys, and updates the gauges.
    pub(super) fn tick(&mut self, cluster: &Cluster) {
        self.expire(nanos(cluster.now()), EXPIRED_PER_TICK);
        let keys = self.own.len() as u64;
        cluster.set_gauge("devts_hub_rate_limit_keys", "rate limit keys that this node stores", keys);
        cluster.set_gauge("devts_hub_rate_limit_denied", "checks that this node denied", self.denied);
        let text = "checks that failed because this node had no capacity for a new key";
        cluster.set_gauge("devts_hub_rate_limit_overflows", text, self.overflows);

        // The largest limiter reaches its share long before the hub reaches its capacity.
        let used = self.count(self.largest.0);
        let share = used.saturating_add(self.free()).div_ceil(2);
        report_usage(cluster, "rate_limit_keys", used as u64, share as u64, || {
            format!(
                "At the limit, checks of new keys of the rate limiter {:?} fail. Look for a flood of keys, \
                 or raise `Hub::rate_limit_capacity`",
                self.largest.1
            )
        });
    }

    fn count(&self, limiter: LimiterId) -> usize {
        self.counts.get(&limiter).copied().unwrap_or(0)
    }

    fn free(&self) -> usize {
        self.capacity.saturating_sub(self.own.len())
    }

    /// A limiter may grow while it uses less than `share` times the remaining free space. With a share of 1,
    /// a flood of keys takes at most half of the capacity, and leaves the rest to the other limiters.
    fn has_space_for(&self, id: BucketId, limiter: LimiterId, share: usize) -> bool {
        self.count(limiter) < self.free().saturating_mul(share) || self.buckets.contains_key(&id)
    }

    fn store(&mut self, id: BucketId, bucket: Bucket, role: Role) {
        if self.buckets.get(&id) == Some(&(bucket, role)) {
            return;
        }
        self.remove(id);
        if self.buckets.len() >= self.capacity
            && let Some(&(_, copy)) = self.copies.first()
        {
            self.remove(copy);
        }
        self.expiry(role).insert((bucket.expires_at, id));
        if role == Role::Own {
            *self.counts.entry(bucket.limiter).or_default() += 1;
        }
        self.buckets.insert(id, (bucket, role));
    }

    fn remove(&mut self, id: BucketId) {
        let Some((bucket, role)) = self.buckets.remove(&id) else { return };
        self.expiry(role).remove(&(bucket.expires_at, id));
        if role == Role::Own {
            match self.counts.get_mut(&bucket.limiter) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.counts.remove(&bucket.limiter),
            }
        }
    }

    fn expiry(&mut self, role: Role) -> &mut Expiry {
        match role {
            Role::Own => &mut self.own,
            Role::Copy => &mut self.copies,
        }
    }

    /// Removes up to `max` buckets of each role that are full again.
    fn expire(&mut self, now: Nanos, max: usize) {
        for role in [Role::Own, Role::Copy] {
            for _ in 0..max {
                match self.expiry(role).first() {
                    Some(&(expires_at, id)) if expires_at <= now => self.remove(id),
                    _ => break,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Buckets, Check, Operation, Role, Verdict, nanos};
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    fn five_per_minute(limiter: &str, key: u32) -> Check {
        Check { limiter: limiter.into(), limit: 5, period: 60 * SECOND, key: key.to_string().into() }
    }

    impl Buckets {
        fn new(capacity: usize) -> Buckets {
            Buckets { capacity, ..Buckets::default() }
        }

        fn check(&mut self, check: &Check, now: Duration) -> Verdict {
            self.apply(check, check.bucket_id(), Operation::Take(1), now)
        }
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
        assert!(buckets.buckets.is_empty() && buckets.own.is_empty() && buckets.counts.is_empty());
    }

    #[test]
    fn capacity_holds_for_any_number_of_limiters() {
        let mut buckets = Buckets::new(100);
        (0..1000).for_each(|name| _ = buckets.check(&five_per_minute(&name.to_string(), 0), SECOND));
        assert_eq!(buckets.buckets.len(), 100);
    }

    #[test]
    fn copies_make_way_for_new_keys() {
        let mut buckets = Buckets::new(10);
        for key in 0..100 {
            let check = five_per_minute("login", key);
            assert_eq!(buckets.check(&check, SECOND), Verdict::Allowed { remaining: 4 });
            buckets.set_role(check.bucket_id(), Role::Copy);
        }
        assert_eq!(buckets.buckets.len(), 10);
    }
}
