//! Decides checks from local buckets while the owner of their key does not respond.
//!
//! These buckets are separate from the hub's own and are never handed over, so they do not affect callers
//! that accept only an owner's decision. They outlive an outage, so a flapping owner grants no more bursts.

use super::bucket::nanos;
use super::buckets::{Buckets, EXPIRED_PER_TICK};
use super::events::{Check, Operation, Verdict};
use devts::{Cluster, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How many local buckets a hub stores. As at an owner, one limiter can use half, and new keys are refused.
const CAPACITY: usize = 200_000;

/// An owner and a timeout. An owner that is too slow for one limiter may be fast enough for another.
type Destination = (NodeId, Duration);

pub(crate) struct Fallback {
    buckets: Buckets,
    outages: BTreeMap<Destination, Outage>,
    decisions: u64,
    overflows: u64,
}

/// A circuit breaker for an owner whose last check has failed.
#[derive(Default)]
struct Outage {
    next_probe: Duration,
    expires_at: Duration,
}

impl Default for Fallback {
    fn default() -> Fallback {
        let mut buckets = Buckets::default();
        buckets.capacity = CAPACITY;
        Fallback { buckets, outages: BTreeMap::new(), decisions: 0, overflows: 0 }
    }
}

impl Fallback {
    pub(crate) fn has_outages(&self) -> bool {
        !self.outages.is_empty()
    }

    /// Returns whether to send a check to its owner. During an outage, one check per timeout is a probe.
    pub(crate) fn admit(&mut self, (owner, timeout): Destination, now: Duration) -> bool {
        let outage = self.outages.get_mut(&(owner, timeout)).filter(|outage| now < outage.expires_at);
        let Some(outage) = outage else { return true };
        let is_probe = outage.next_probe <= now;
        if is_probe {
            outage.next_probe = now.saturating_add(timeout);
        }
        is_probe
    }

    pub(crate) fn record_failure(&mut self, (owner, timeout): Destination, now: Duration) {
        // The outage must last until the next probe can have failed.
        let expires_at = now.saturating_add(timeout.saturating_mul(2));
        self.outages.entry((owner, timeout)).or_default().expires_at = expires_at;
    }

    pub(crate) fn record_response(&mut self, destination: Destination) {
        self.outages.remove(&destination);
    }

    pub(crate) fn take(&mut self, bucket: &Check, permits: u32, now: Duration) -> Verdict {
        let verdict = self.buckets.apply(bucket, bucket.bucket_id(), Operation::Take(permits), now);
        match verdict {
            Verdict::TooManyKeys => self.overflows += 1,
            Verdict::Allowed { .. } | Verdict::Denied { .. } => self.decisions += 1,
        }
        verdict
    }

    /// Frees what has expired, and updates the gauges.
    pub(crate) fn tick(&mut self, cluster: &Cluster) {
        let now = cluster.now();
        self.buckets.expire(nanos(now), EXPIRED_PER_TICK);
        self.outages.retain(|_, outage| now < outage.expires_at);
        let text = "requests decided from a local bucket because the key's owner did not respond";
        cluster.set_gauge("devts_hub_rate_limit_local", text, self.decisions);
        let text = "requests rejected because this node had no capacity for a local bucket";
        cluster.set_gauge("devts_hub_rate_limit_local_overflows", text, self.overflows);
    }
}
