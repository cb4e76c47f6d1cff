//! The digest of a state, by which nodes compare theirs. The order of a `HashMap` or a `HashSet` must not make them differ.

use crate::hash::{hash_bytes, hash_words};
use bytes::Buf;
use serde::{Deserialize, Serialize};

/// The major types of CBOR (RFC 8949, 3.1) that have a content, and the end of one without a length.
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const END: u8 = 0xff;

/// Two hashes of a value in CBOR. Neither depends on the order in its maps. They are the same in all releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// Nor does this one depend on the order in its lists, since a set is one, too.
    pub(crate) content: u64,
    pub(crate) order: u64,
}

/// The digest of a node's state after some command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) digest: Digest,
    /// Whether it was taken from the state that serves reads, rather than from a replay of the commands.
    pub(crate) is_served: bool,
}

impl Digest {
    /// The digest of a value that this node has encoded.
    pub(crate) fn of(mut value: &[u8]) -> Digest {
        next(&mut value)
    }

    fn then(self, next: Digest) -> Digest {
        Digest {
            content: hash_words(&[self.content, next.content]),
            order: hash_words(&[self.order, next.order]),
        }
    }
}

/// The digest of the next value.
fn next(rest: &mut &[u8]) -> Digest {
    let (whole, first) = (*rest, rest.get_u8());
    let number = match first & 31 {
        short @ 0..24 => Some(u64::from(short)),
        long @ 24..28 => Some(rest.get_uint(1 << (long - 24))),
        _ => None,
    };
    match (first >> 5, number) {
        (BYTES | TEXT, Some(len)) => rest.advance(len as usize),
        (major @ (BYTES | TEXT | LIST | MAP), len) => return items(major, len, rest),
        (TAG, _) => _ = next(rest),
        _ => {}
    }
    let hash = hash_bytes(&whole[..whole.len() - rest.len()]);
    Digest { content: hash, order: hash }
}

/// The digest of so many items, or of all up to their end.
fn items(major: u8, len: Option<u64>, rest: &mut &[u8]) -> Digest {
    let (mut all, mut count) = (Digest::default(), 0);
    while len.map_or_else(|| rest[0] != END, |len| count < len) {
        let item = next(rest);
        let item = if major == MAP { item.then(next(rest)) } else { item };
        all.content = all.content.wrapping_add(item.content);
        all.order = if major == MAP { all.order.wrapping_add(item.order) } else { all.then(item).order };
        count += 1;
    }
    rest.advance(usize::from(len.is_none()));
    all.then(Digest { content: major.into(), order: major.into() })
}

#[cfg(test)]
mod tests {
    use super::Digest;

    /// Whether two values have the same content, and the same order.
    fn same(one: &[u8], other: &[u8]) -> (bool, bool) {
        let (one, other) = (Digest::of(one), Digest::of(other));
        (one.content == other.content, one.order == other.order)
    }

    #[test]
    fn only_the_order_in_maps_does_not_count() {
        // {1: "a", 2: [3, 4]}
        let value = b"\xa2\x01\x61a\x02\x82\x03\x04";
        assert_eq!(same(value, b"\xa2\x02\x82\x03\x04\x01\x61a"), (true, true));
        assert_eq!(same(value, b"\xbf\x01\x61a\x02\x9f\x03\x04\xff\xff"), (true, true), "without lengths");
        assert_eq!(same(value, b"\xa2\x01\x61a\x02\x82\x04\x03"), (true, false));
        assert_eq!(same(value, b"\xa2\x02\x61a\x01\x82\x03\x04"), (false, false), "values of other keys");
        assert_eq!(same(value, b"\xa2\x01\x61b\x02\x82\x03\x04"), (false, false));
        assert_eq!(same(value, b"\xa2\x01\x61a\x02\x82\x02\x05"), (false, false), "the same sum");
        assert_eq!(same(b"\x82\x81\x01\x81\x02", b"\x82\x82\x01\x02\x80"), (false, false), "other lists");
        assert_eq!(same(b"\x82\xc2\x41\x01\x01", b"\x82\xc2\x41\x02\x01"), (false, false), "long integers");
        assert_eq!(
            same(b"\x82\xfa\0\0\0\x01\x01", b"\x82\xfa\0\0\0\x01\x02"),
            (false, false),
            "after a float"
        );
    }

    /// Nodes of different releases compare digests, and one whose digest differs would stop.
    #[test]
    fn digests_are_the_same_for_ever() {
        let digest = Digest::of(b"\xa2\x01\x61a\x02\x82\x03\x04");
        assert_eq!(digest, Digest { content: 0x9c75_4564_f413_7bf2, order: 0x83e3_016e_3cc8_f653 });
    }
}
