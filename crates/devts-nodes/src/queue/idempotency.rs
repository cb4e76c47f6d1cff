//! `IdempotencyKey`: the identity of a job for other systems.

use super::report::JobId;
use devts_store::__private::hash::{hash_bytes, hash_words};
use std::fmt;

/// A key that is the same in every attempt of a job, and differs from that of every other job in any cluster.
///
/// Pass it to a service that ignores repeated requests, such as a payment provider. It is displayed as a
/// UUID. It survives a restore from a backup and the retry of a dead letter. It is not a secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IdempotencyKey(u128);

impl IdempotencyKey {
    /// Derives the key from what is stored. No release may change the result, because a job outlives them.
    ///
    /// The id and the time of the push separate the jobs of one store. The nonce in the payload's
    /// header separates stores with the same history.
    pub(super) fn derive(id: JobId, pushed: u64, payload: &[u8]) -> IdempotencyKey {
        let bits = u128::from(hash_bytes(payload)) << 64 | u128::from(hash_words(&[id.get(), pushed]));
        // Version 8 and variant 2 of RFC 9562, for services that validate UUIDs.
        IdempotencyKey(bits & !(0xf << 76 | 0x3 << 62) | 0x8 << 76 | 0x2 << 62)
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", self.0);
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl fmt::Debug for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IdempotencyKey({self})")
    }
}
