//! The buckets that this hub stores, within its capacity.
//!
//! A full bucket is the same as no bucket, so it can be removed. Removing any other bucket of the hub's own
//! keys would reset a limit, so new keys are refused instead. A hand-over cannot be refused, and therefore
//! has space of its own. A bucket that has been handed over stays as a *copy*, in case its new owner fails.
//! Copies are evicted when their space is needed.

use super::bucket::{Bucket, Nanos, Rate, nanos};
use super::events::{BucketId, Check, LimiterId, Operation, Record, Verdict};
use devts::Cluster;
use devts::toolkit::{report_usage, warn_throttled};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

/// How many full buckets each check removes. It exceeds the one bucket that a check can add, so removal keeps
/// up with any load.
const EXPIRED_PER_CHECK: usize = 2;
/// How many full buckets each tick removes. It bounds the duration of that turn.
pub(super) const EXPIRED_PER_TICK: usize = 20_000;
/// How many times the capacity the inherited buckets may use.
const INHERITED_FACTOR: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The key was new when this hub first decided for it.
    Created,
    /// This hub has taken the key over from another.
    Inherited,
    /// This hub has handed the key over.
    Copy,
}

/// How many buckets of its own keys the hub has for one limiter.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    created: usize,
    total: usize,
}

type Expiry = BTreeSet<(Nanos, BucketId)>;

#[derive(Debug, Default)]
pub(super) struct Buckets {
    pub(super) capacity: usize,
    buckets: BTreeMap<BucketId, (Bucket, Role)>,
    /// Invariant: these three contain exactly the `expires_at` and the id of each bucket in their role.
    created: Expiry,
    inherited: Expiry,
    copies: Expiry,
    /// It has no entries with a total of 0.
    counts: BTreeMap<LimiterId, Count>,
    /// The id and the name of the limiter with the most buckets, among those that are being checked.
    largest: (LimiterId, String),
    denied: u64,
    overflows: u64,
    /// The inherited buckets that were evicted, and how many of them have been logged.
    dropped: u64,
    dropped_and_logged: u64,
}

impl Buckets {
    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    fn get(&self, id: BucketId, now: Duration) -> Option<Bucket> {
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
        let verdict = self.update(check, id, operation, now);
        self.overflows += u64::from(verdict.is_none());
        self.denied += u64::from(matches!(verdict, Some(Verdict::Denied { .. })));
        verdict.unwrap_or(Verdict::TooManyKeys)
    }

    /// Changes a bucket. Returns `None` if the result needs to be stored, and there is no capacity for it.
    fn update(
        &mut self,
        check: &Check,
        id: BucketId,
        operation: Operation,
        now: Duration,
    ) -> Option<Verdict> {
        let mut bucket = self.get(id, now).unwrap_or_else(|| Bucket::full(check.limiter_id(), nanos(now)));
        let verdict = match operation {
            Operation::Take(permits) => bucket.take(permits, Rate::of(check), nanos(now)),
            Operation::Refund(permits) => bucket.refund(permits, Rate::of(check), nanos(now)),
        };
        if bucket.expires_at <= nanos(now) {
            return Some(verdict);
        }
        let role = match self.buckets.get(&id) {
            None => (self.free_for(bucket.limiter) > 0).then_some(Role::Created),
            Some(_) => Some(self.role_of_own(id)),
        };
        if let Some(role) = role {
            self.store(id, bucket, role);
        }
        if bucket.limiter != self.largest.0
            && self.count(bucket.limiter).total > self.count(self.largest.0).total
        {
            self.largest = (bucket.limiter, check.limiter.clone());
        }
        role.map(|_| verdict)
    }

    pub(super) fn export(&self, id: BucketId, now: Duration) -> Option<Record> {
        self.get(id, now).map(|bucket| bucket.to_record(id, nanos(now)))
    }

    /// Merges buckets from another hub.
    pub(super) fn import(&mut self, records: &[Record], now: Duration) {
        for record in records {
            self.expire(nanos(now), EXPIRED_PER_CHECK);
            let received = Bucket::from_record(record, nanos(now));
            let bucket =
                self.get(record.id, now).map_or(received, |bucket| bucket.merge(received, nanos(now)));
            self.store(record.id, bucket, self.role_of_own(record.id));
        }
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
        let keys = (self.created.len() + self.inherited.len()) as u64;
        cluster.set_gauge("devts_hub_rate_limit_keys", "rate limit keys that this node stores", keys);
        cluster.set_gauge("devts_hub_rate_limit_denied", "checks that this node denied", self.denied);
        let text = "checks that failed because this node had no capacity for a new key";
        cluster.set_gauge("devts_hub_rate_limit_overflows", text, self.overflows);
        let text = "keys that this node could not take over because it had no capacity";
        cluster.set_gauge("devts_hub_rate_limit_dropped", text, self.dropped);
        let dropped = self.dropped - std::mem::replace(&mut self.dropped_and_logged, self.dropped);
        if dropped > 0 {
            let text = format!(
                "cannot take over {dropped} rate limit keys from other instances, because this one has no \
                 capacity for them. The least used keys start with a full bucket. Raise \
                 `Hub::rate_limit_capacity`"
            );
            warn_throttled(cluster, "devts::hub", "rate limit keys dropped", text);
        }

        // The largest limiter reaches its share long before the hub reaches its capacity.
        let used = self.count(self.largest.0).total;
        let share = used.saturating_add(self.free_for(self.largest.0));
        report_usage(cluster, "rate_limit_keys", used as u64, share as u64, || {
            format!(
                "At the limit, checks of new keys of the rate limiter {:?} fail. Look for a flood of keys, \
                 or raise `Hub::rate_limit_capacity`",
                self.largest.1
            )
        });
    }

    fn count(&self, limiter: LimiterId) -> Count {
        self.counts.get(&limiter).copied().unwrap_or_default()
    }

    /// Returns how many new keys a limiter may add.
    ///
    /// It may grow while it has created fewer buckets than there is free space, so a flood of keys takes at
    /// most half of the capacity, and leaves the rest to the other limiters. The bound on its total keeps a
    /// flood from growing with every deployment: the buckets of two flooded hubs fit among the inherited ones
    /// of a third, with a margin for the uneven distribution of keys.
    fn free_for(&self, limiter: LimiterId) -> usize {
        let Count { created, total } = self.count(limiter);
        let free = self.capacity.saturating_sub(self.created.len());
        let max_total = self.capacity - self.capacity / 5;
        free.saturating_sub(created).div_ceil(2).min(max_total.saturating_sub(total))
    }

    /// Returns the role for the bucket of a key that this hub owns, and that is not new.
    fn role_of_own(&self, id: BucketId) -> Role {
        match self.buckets.get(&id) {
            Some((_, Role::Created)) => Role::Created,
            _ => Role::Inherited,
        }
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
        if role != Role::Copy {
            let count = self.counts.entry(bucket.limiter).or_default();
            count.total += 1;
            count.created += usize::from(role == Role::Created);
        }
        self.buckets.insert(id, (bucket, role));
        // The bucket that would be full first has the least to lose.
        if self.inherited.len() > self.capacity.saturating_mul(INHERITED_FACTOR)
            && let Some(&(_, least_used)) = self.inherited.first()
        {
            self.remove(least_used);
            self.dropped += 1;
        }
    }

    fn remove(&mut self, id: BucketId) {
        let Some((bucket, role)) = self.buckets.remove(&id) else { return };
        self.expiry(role).remove(&(bucket.expires_at, id));
        if role != Role::Copy {
            match self.counts.get_mut(&bucket.limiter) {
                Some(count) if count.total > 1 => {
                    count.total -= 1;
                    count.created -= usize::from(role == Role::Created);
                }
                _ => _ = self.counts.remove(&bucket.limiter),
            }
        }
    }

    fn expiry(&mut self, role: Role) -> &mut Expiry {
        match role {
            Role::Created => &mut self.created,
            Role::Inherited => &mut self.inherited,
            Role::Copy => &mut self.copies,
        }
    }

    /// Removes up to `max` buckets of each role that are full again.
    pub(super) fn expire(&mut self, now: Nanos, max: usize) {
        for role in [Role::Created, Role::Inherited, Role::Copy] {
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
        assert!(buckets.buckets.is_empty() && buckets.created.is_empty() && buckets.counts.is_empty());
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
