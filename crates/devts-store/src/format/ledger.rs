//! The map has no namespace for the ledgers of schedules, so they are stored among the leases.
//!
//! That hides them from the user's `scan` and `watch`. A header keeps them from being read as grants.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The key of a ledger is this prefix, followed by the name of its lease.
pub(crate) const PREFIX: &str = "\0lease/\0runs/";

/// Starts each ledger. Read as a grant, the bytes 0xff are an overlong varint, which keeps a ledger from
/// being listed as a lease. The last byte is the number of the format.
const HEADER: &[u8] = b"run-list\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";

pub(crate) fn encode(ledger: &impl Serialize) -> Bytes {
    let mut value = HEADER.to_vec();
    postcard::to_extend(ledger, &mut value).expect("all lists have a known length");
    value.into()
}

/// Returns the ledger and the bytes that follow it, or `None` if the value has an unknown format.
pub(crate) fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<(T, &[u8])> {
    postcard::take_from_bytes(value.strip_prefix(HEADER)?).ok()
}
