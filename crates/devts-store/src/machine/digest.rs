//! Digests for comparing the states of different nodes, independent of the iteration order of a `HashMap` or
//! `HashSet`.

use super::tokens::{MAP, Token, Tokenizer};
use crate::storage::blob::Blob;
use crate::storage::scratch::BLOCK;
use crate::support::hash::{hash_bytes, hash_words};
use serde::{Deserialize, Serialize};
use std::io;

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
        let mut digester = Digester::default();
        digester.push_blob(value.clone()).map_err(|error| error.to_string())?;
        Ok(digester.finish())
    }

    pub(super) fn then(self, next: Digest) -> Digest {
        Digest {
            content: hash_words(&[self.content, next.content]),
            order: hash_words(&[self.order, next.order]),
        }
    }
}

/// Computes the digest of a value whose encoding arrives in pieces.
#[derive(Default)]
pub(super) struct Digester {
    tokenizer: Tokenizer,
    /// The containers around the next item, outermost first.
    open: Vec<Container>,
    /// The digest of the value, once it is complete.
    value: Digest,
}

impl Digester {
    pub(super) fn push(&mut self, piece: &[u8]) {
        let mut tokenizer = std::mem::take(&mut self.tokenizer);
        tokenizer.push(piece, |token, bytes| self.add(token, bytes));
        self.tokenizer = tokenizer;
    }

    /// This blocks if the bytes are in a file.
    pub(super) fn push_blob(&mut self, mut blob: Blob) -> io::Result<()> {
        while !blob.is_empty() {
            self.push(&blob.split_to(BLOCK as u64).into_bytes()?);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Digest {
        debug_assert!(self.open.is_empty() && self.tokenizer.is_between_tokens(), "the value is incomplete");
        self.value
    }

    fn add(&mut self, token: Token, bytes: &[u8]) {
        let mut item = match token {
            Token::Leaf => {
                let hash = hash_bytes(bytes);
                Digest { content: hash, order: hash }
            }
            Token::Start { major, len: Some(0) } => Container::new(major, Some(0)).digest(),
            Token::Start { major, len } => return self.open.push(Container::new(major, len)),
            Token::End => self.open.pop().expect("the CBOR is well-formed").digest(),
        };
        // The last item of a container completes it, and that may complete the next one.
        while let Some(container) = self.open.last_mut() {
            container.add(item);
            if container.missing != Some(0) {
                return;
            }
            item = container.digest();
            self.open.pop();
        }
        self.value = item;
    }
}

/// An array, a map or a string in chunks, with the items that it has so far.
struct Container {
    major: u8,
    /// The number of elements or entries that follow, unless a stop code marks their end.
    missing: Option<u64>,
    /// The key of the map entry whose value is next.
    key: Option<Digest>,
    items: Digest,
}

impl Container {
    fn new(major: u8, len: Option<u64>) -> Container {
        Container { major, missing: len, key: None, items: Digest::default() }
    }

    fn add(&mut self, mut item: Digest) {
        if self.major == MAP {
            let Some(key) = self.key.take() else {
                self.key = Some(item);
                return;
            };
            item = key.then(item);
            self.items.order = self.items.order.wrapping_add(item.order);
        } else {
            self.items.order = hash_words(&[self.items.order, item.order]);
        }
        self.items.content = self.items.content.wrapping_add(item.content);
        self.missing = self.missing.map(|missing| missing - 1);
    }

    fn digest(&self) -> Digest {
        self.items.then(Digest { content: self.major.into(), order: self.major.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::{Blob, Digest, Digester};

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

    /// The expected value is golden too.
    #[test]
    fn digest_does_not_depend_on_the_size_of_the_pieces() {
        // {"a": [[], {}, 2(h'0102'), -70000, 0.5, null],
        //  (_ "b", "cd"): {_ 1: [_ h'', "0123456789abcdefghijklmnop"]}}
        let value = b"\xa2\x61a\x86\x80\xa0\xc2\x42\x01\x02\x3a\x00\x01\x11\x6f\xfb\x3f\xe0\0\0\0\0\0\0\xf6\
            \x7f\x61b\x62cd\xff\xbf\x01\x9f\x40\x78\x1a0123456789abcdefghijklmnop\xff\xff";
        let expected = Digest { content: 0x11d3_115f_2c86_a08a, order: 0xb836_baf3_7f82_e761 };
        for piece in 1..=value.len() {
            let mut digester = Digester::default();
            value.chunks(piece).for_each(|piece| digester.push(piece));
            assert_eq!(digester.finish(), expected, "{piece}");
        }
    }
}
