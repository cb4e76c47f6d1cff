//! The header of a stored job: what the queue knows about a job beyond its content.
//!
//! The header is a run of CBOR tags in front of the encoded job, each with eight bytes. Our CBOR decoder
//! skips tags, so a payload decodes with or without a header. The jobs that 0.1.0 has stored have none.
//!
//! | word | content |
//! |---|---|
//! | 0 | the nonce |
//! | 1 | the lane |
//! | 2 and up | the trace context, as text that is padded with zeros |
//!
//! Words that are zero are omitted from the end. The format must never change.

use bytes::Bytes;
use devts_store::__private::hash::hash_bytes;
use serde::{Deserialize, Serialize};

/// The initial byte of a CBOR tag whose number has eight bytes. The encoding of a job never starts with it.
const TAG: u8 = 0xdb;
const TAG_BYTES: usize = 9;

/// The hash of a concurrency key. Jobs of the same lane share a concurrency limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Lane(u64);

impl Lane {
    /// The lane of the jobs without a concurrency key, which has no limit.
    pub(super) const NONE: Lane = Lane(0);

    pub(super) fn of_key(key: &str) -> Lane {
        Lane(hash_bytes(key.as_bytes()).max(1))
    }

    pub(super) fn of_payload(payload: &[u8]) -> Lane {
        words(payload).nth(1).map_or(Lane::NONE, |word| Lane(u64::from_be_bytes(word)))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    /// Makes the job's idempotency key differ from that of an equal job in another cluster.
    pub(super) nonce: u64,
    pub(super) lane: Lane,
    /// The trace context of the push, or empty.
    pub(super) trace: String,
}

impl Header {
    /// Returns the payload that is stored for an encoded job.
    pub(super) fn prepend_to(&self, content: &[u8]) -> Bytes {
        let mut bytes = self.nonce.to_be_bytes().to_vec();
        if self.lane != Lane::NONE || !self.trace.is_empty() {
            bytes.extend(self.lane.0.to_be_bytes());
            bytes.extend(self.trace.as_bytes());
            bytes.resize(bytes.len().next_multiple_of(8), 0);
        }
        let mut payload = Vec::with_capacity(bytes.len() / 8 * TAG_BYTES + content.len());
        for word in bytes.chunks(8) {
            payload.push(TAG);
            payload.extend(word);
        }
        payload.extend(content);
        payload.into()
    }
}

/// Returns the encoded job of a payload, without the header.
pub(super) fn content(payload: &Bytes) -> Bytes {
    payload.slice(words(payload).count() * TAG_BYTES..)
}

/// Returns the trace context of a payload, or an empty text.
pub(super) fn trace(payload: &[u8]) -> String {
    let text = words(payload).skip(2).flatten().take_while(|byte| *byte != 0);
    String::from_utf8(text.collect()).unwrap_or_default()
}

fn words(payload: &[u8]) -> impl Iterator<Item = [u8; 8]> {
    payload
        .as_chunks::<TAG_BYTES>()
        .0
        .iter()
        .map_while(|[initial, word @ ..]| (*initial == TAG).then_some(*word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use devts::codecs::Codec;
    use devts::toolkit::to_cbor;
    use serde::de::DeserializeOwned;
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    #[test]
    fn format_is_stable() {
        let header = Header { nonce: 7, lane: Lane(2), trace: "00-ab".into() };
        let payload = header.prepend_to(b"\x01");
        assert_eq!(payload, &b"\xdb\0\0\0\0\0\0\0\x07\xdb\0\0\0\0\0\0\0\x02\xdb00-ab\0\0\0\x01"[..]);
        assert_eq!(Lane::of_payload(&payload), Lane(2));
        assert_eq!(trace(&payload), "00-ab");
        assert_eq!(Header { nonce: 7, ..Header::default() }.prepend_to(b"\x01").len(), TAG_BYTES + 1);
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Order {
        Cancel,
        Ship { to: String },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u8),
        Text(String),
    }

    fn assert_header_is_skipped<T: Serialize + DeserializeOwned + PartialEq + Debug>(job: T) {
        let encoded = to_cbor(&job).unwrap();
        let header = Header { nonce: u64::MAX, lane: Lane::of_key("tenant"), trace: "x".repeat(2200) };
        let payload = header.prepend_to(&encoded);
        assert_eq!(content(&payload), encoded);
        assert_eq!(Codec::Cbor.decode::<T>(&payload).unwrap(), job);
        assert_eq!(Lane::of_payload(&encoded), Lane::NONE, "a job without a header");
    }

    #[test]
    fn decoder_skips_the_header_of_every_kind_of_job() {
        assert_header_is_skipped(());
        assert_header_is_skipped(true);
        assert_header_is_skipped(u64::MAX);
        assert_header_is_skipped(u128::MAX);
        assert_header_is_skipped(-1.5_f64);
        assert_header_is_skipped('ü');
        assert_header_is_skipped(String::from("text"));
        assert_header_is_skipped(Bytes::from_static(&[TAG; 30]));
        assert_header_is_skipped(None::<u8>);
        assert_header_is_skipped(Some((1, 2)));
        assert_header_is_skipped(vec![1, 2]);
        assert_header_is_skipped(BTreeMap::from([(1, 2)]));
        assert_header_is_skipped(Order::Cancel);
        assert_header_is_skipped(Order::Ship { to: "Oslo".into() });
        assert_header_is_skipped(Untagged::Text("text".into()));
    }
}
