//! The requests that hubs exchange about rate limits.

use devts::toolkit::key_hash;
use devts::{Bytes, Event, NodeId};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;
use std::time::Duration;

/// Names a bucket.
///
/// It includes the rate, so an owner needs no configuration, and can decide for a limiter that only a newer
/// version of the application has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) limiter: String,
    pub(crate) limit: u32,
    pub(crate) period: Duration,
    pub(crate) key: Bytes,
}

impl Check {
    /// Returns the bytes that select the owner. All releases must choose the same one, so they never change.
    pub(super) fn placement(&self) -> Vec<u8> {
        [self.limiter.as_bytes(), b"/", &self.key].concat()
    }

    pub(super) fn bucket_id(&self) -> BucketId {
        // The rate is included, so two rates under one name never share a bucket.
        let rate = [&self.limit.to_le_bytes()[..], &self.period.as_nanos().to_le_bytes()];
        let fingerprint = fingerprint(&[self.limiter.as_bytes(), rate[0], rate[1], &self.key]);
        BucketId { placement: key_hash(self.placement()), fingerprint }
    }

    pub(super) fn limiter_id(&self) -> LimiterId {
        fingerprint(&[self.limiter.as_bytes()])
    }
}

/// Hubs of different builds compare fingerprints, so this function is part of the protocol.
fn fingerprint(fields: &[&[u8]]) -> u64 {
    let mut hasher = SipHasher13::new();
    for field in fields {
        hasher.write(&(field.len() as u64).to_le_bytes());
        hasher.write(field);
    }
    hasher.finish()
}

/// The decision of an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Allowed { remaining: u32 },
    Denied { retry_after: Duration },
    TooManyKeys,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// Takes this many permits, or none.
    Take(u32),
    /// Returns up to this many permits.
    Refund(u32),
}

/// Applies an operation to a bucket at its owner.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.apply", codec = "cbor", reply = Outcome)]
pub(crate) struct Apply {
    pub(crate) bucket: Check,
    pub(crate) operation: Operation,
    /// How long the receiver may wait for other hubs. At zero it decides at once, even if it is not the
    /// owner.
    pub(crate) max_wait: Duration,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Decided(Verdict),
    /// Nothing was applied. The caller should send the request to this hub.
    Redirected(NodeId),
}

/// Applies the operations that the receiver can decide at once, in order. The response has `None` for the
/// others, which have had no effect.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.batch", reply = Vec<Option<Verdict>>)]
pub(crate) struct Batch(pub(crate) Vec<(Check, Operation)>);

pub(super) type LimiterId = u64;

/// Two hashes of a [`Check`], so that a bucket has a fixed size. A collision of both would make two keys
/// share a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct BucketId {
    /// Selects the owner.
    pub(super) placement: u64,
    pub(super) fingerprint: u64,
}

/// A [`Bucket`](super::bucket::Bucket) in transit. Its times are nanoseconds from now, because monotonic
/// clocks are not comparable between processes. The time in transit thus delays the next permit slightly.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) id: BucketId,
    pub(super) limiter: LimiterId,
    pub(super) full_in: u64,
    pub(super) expires_in: u64,
    pub(super) refunds: u64,
}

/// What a hub reports about itself in every message of a hand-over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// Increases with every change of the other fields, because requests and responses overtake each other.
    pub(super) version: u64,
    /// The digest of the hub's roster.
    pub(super) roster: u64,
    /// Whether the owners in that roster have all of the hub's buckets.
    pub(super) has_swept: bool,
    pub(super) is_leaving: bool,
}

/// Gives buckets to their owner, which has accepted them if it responds with the sender's roster. Without
/// buckets, the two hubs only exchange their progress.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.hand_over", reply = Progress, background)]
pub(crate) struct HandOver {
    pub(super) progress: Progress,
    pub(super) records: Vec<Record>,
}

/// Reads the buckets that are needed before a sweep has delivered them.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.fetch", reply = Fetched)]
pub(crate) struct Fetch {
    pub(super) progress: Progress,
    pub(super) ids: Vec<BucketId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fetched {
    pub(super) progress: Progress,
    pub(super) records: Vec<Record>,
}

/// The most buckets in a [`HandOver`] or a [`Fetch`], which keeps a message below 64 KiB.
pub(super) const RECORDS_PER_MESSAGE: usize = 1024;

#[cfg(test)]
mod tests {
    use super::{Check, Duration};

    #[test]
    fn bucket_ids_are_the_same_in_every_release() {
        let check = Check {
            limiter: "login".into(),
            limit: 5,
            period: Duration::from_secs(60),
            key: b"ada"[..].into(),
        };
        assert_eq!(check.bucket_id().fingerprint, 0x9c3b_12c2_0a8f_bc6b);
        assert_eq!(check.limiter_id(), 0x5524_4153_be5f_d431);
    }
}
