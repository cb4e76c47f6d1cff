//! Digests for comparing the states of different nodes, independent of the iteration order of a `HashMap` or
//! `HashSet`.

use crate::storage::blob::Blob;
use crate::storage::scratch::BLOCK;
use crate::support::hash::{hash_bytes, hash_words};
use bytes::Buf;
use serde::{Deserialize, Serialize};
use std::io;

/// The CBOR major types that have a payload (RFC 8949, section 3.1), and the stop code of indefinite-length
/// items.
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const END: u8 = 0xff;

/// Two hashes of a CBOR value. Both ignore the order of map entries, and both are stable across releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// Also ignores the order of array elements, because sets are encoded as arrays.
    pub(crate) content: u64,
    /// Depends on the order of array elements.
    pub(crate) order: u64,
}

impl Digest {
    /// Computes the digest of a value. The input must be well-formed CBOR that this node has encoded.
    pub(crate) fn of(value: &Blob) -> Result<Digest, String> {
        let mut input = Input { unread: value.clone(), window: Vec::new(), start: 0, end: 0, open_tags: 0 };
        next(&mut input).map_err(|error| error.to_string())
    }

    pub(super) fn then(self, next: Digest) -> Digest {
        Digest {
            content: hash_words(&[self.content, next.content]),
            order: hash_words(&[self.order, next.order]),
        }
    }
}

struct Input {
    unread: Blob,
    window: Vec<u8>,
    /// The range of `window` that has been consumed of the current item. A tag is hashed together with its
    /// content, so the outermost tag remains the current item until it is complete.
    start: usize,
    end: usize,
    open_tags: u32,
}

impl Input {
    /// Adds `len` bytes to the current item.
    fn advance(&mut self, len: usize) -> io::Result<()> {
        self.end += len;
        if self.end > self.window.len() {
            let next = self.unread.split_to((self.end - self.window.len()).next_multiple_of(BLOCK) as u64);
            self.window.drain(..self.start);
            self.end -= std::mem::take(&mut self.start);
            self.window.extend_from_slice(&next.into_bytes()?);
        }
        Ok(())
    }

    /// Consumes the stop code, if that is next.
    fn take_stop_code(&mut self) -> io::Result<bool> {
        self.advance(1)?;
        let is_stop_code = self.window[self.end - 1] == END;
        self.end -= usize::from(!is_stop_code);
        Ok(is_stop_code)
    }
}

/// Consumes the next CBOR item and returns its digest.
fn next(rest: &mut Input) -> io::Result<Digest> {
    if rest.open_tags == 0 {
        rest.start = rest.end;
    }
    rest.advance(1)?;
    let first = rest.window[rest.end - 1];
    let number = match first & 31 {
        short @ 0..24 => Some(u64::from(short)),
        long @ 24..28 => {
            let len = 1 << (long - 24);
            rest.advance(len)?;
            Some((&rest.window[rest.end - len..]).get_uint(len))
        }
        _ => None,
    };
    match (first >> 5, number) {
        (BYTES | TEXT, Some(len)) => rest.advance(len as usize)?,
        (major @ (BYTES | TEXT | LIST | MAP), len) => return items(major, len, rest),
        (TAG, _) => {
            rest.open_tags += 1;
            next(rest)?;
            rest.open_tags -= 1;
        }
        _ => {}
    }
    let hash = hash_bytes(&rest.window[rest.start..rest.end]);
    Ok(Digest { content: hash, order: hash })
}

/// Consumes `len` items, or all items up to the stop code, and returns their combined digest.
fn items(major: u8, len: Option<u64>, rest: &mut Input) -> io::Result<Digest> {
    let mut all = Digest::default();
    let mut count = 0;
    while !len.map_or_else(|| rest.take_stop_code(), |len| Ok(count == len))? {
        let item = next(rest)?;
        let item = if major == MAP { item.then(next(rest)?) } else { item };
        all.content = all.content.wrapping_add(item.content);
        all.order = if major == MAP { all.order.wrapping_add(item.order) } else { all.then(item).order };
        count += 1;
    }
    Ok(all.then(Digest { content: major.into(), order: major.into() }))
}

#[cfg(test)]
mod tests {
    use super::{Blob, Digest};

    fn digest(value: &[u8]) -> Digest {
        Digest::of(&Blob::Memory(value.to_vec().into())).unwrap()
    }

    /// Returns whether the `content` hashes and the `order` hashes of two values are equal.
    fn same(one: &[u8], other: &[u8]) -> (bool, bool) {
        let one = digest(one);
        let other = digest(other);
        (one.content == other.content, one.order == other.order)
    }

    #[test]
    fn digest_ignores_map_order_but_detects_other_differences() {
        // {1: "a", 2: [3, 4]}
        let value = b"\xa2\x01\x61a\x02\x82\x03\x04";
        assert_eq!(same(value, b"\xa2\x02\x82\x03\x04\x01\x61a"), (true, true));
        assert_eq!(same(value, b"\xbf\x01\x61a\x02\x9f\x03\x04\xff\xff"), (true, true), "indefinite lengths");
        assert_eq!(same(value, b"\xa2\x01\x61a\x02\x82\x04\x03"), (true, false));
        assert_eq!(same(value, b"\xa2\x02\x61a\x01\x82\x03\x04"), (false, false), "swapped keys");
        assert_eq!(same(value, b"\xa2\x01\x61b\x02\x82\x03\x04"), (false, false));
        assert_eq!(same(value, b"\xa2\x01\x61a\x02\x82\x02\x05"), (false, false), "the same sum");
        assert_eq!(
            same(b"\x82\x81\x01\x81\x02", b"\x82\x82\x01\x02\x80"),
            (false, false),
            "different nesting"
        );
        assert_eq!(same(b"\x82\xc2\x41\x01\x01", b"\x82\xc2\x41\x02\x01"), (false, false), "bignums");
        assert_eq!(
            same(b"\x82\xfa\0\0\0\x01\x01", b"\x82\xfa\0\0\0\x01\x02"),
            (false, false),
            "after a float"
        );
    }

    /// Nodes of different releases compare digests, and a node whose digest differs would stop.
    #[test]
    fn digest_matches_golden_values() {
        let digest = digest(b"\xa2\x01\x61a\x02\x82\x03\x04");
        assert_eq!(digest, Digest { content: 0x9c75_4564_f413_7bf2, order: 0x83e3_016e_3cc8_f653 });
    }
}
