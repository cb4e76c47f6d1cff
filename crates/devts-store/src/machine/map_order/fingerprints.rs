//! Computes a fingerprint of each large map in an encoding.
//!
//! A fingerprint covers the keys that lead to the map, and its entries in their order. It ignores the order
//! within the values, and the positions in the arrays around the map, because sets are encoded as arrays.

use crate::machine::tokens::{MAP, Token, Tokenizer};
use devts_codec::encode::LARGE_MAP_LEN;
use siphasher::sip::SipHasher13;

#[derive(Default)]
pub(super) struct Fingerprinter {
    tokenizer: Tokenizer,
    /// The containers around the next item, outermost first.
    open: Vec<Container>,
}

impl Fingerprinter {
    /// Passes the fingerprint of each large map that this piece completes to `found`.
    pub(super) fn push(&mut self, piece: &[u8], mut found: impl FnMut(u64)) {
        let open = &mut self.open;
        self.tokenizer.push(piece, |token, bytes| {
            match token {
                Token::Start { major, len } => open.push(Container::new(major, len, open.last())),
                Token::Leaf => open.last_mut().into_iter().for_each(|container| container.add(hash(bytes))),
                Token::End => open.last_mut().expect("the CBOR is well-formed").declared_len = Some(0),
            }
            while let Some(complete) = open.pop_if(|container| container.is_complete()) {
                if complete.major == MAP && complete.len >= LARGE_MAP_LEN as u64 {
                    found(combine(complete.path, complete.ordered));
                }
                open.last_mut().into_iter().for_each(|container| container.add(complete.hash()));
            }
        });
    }
}

/// An array, a map or a string in chunks, with the items that it has so far.
struct Container {
    major: u8,
    /// `None` while a stop code is expected.
    declared_len: Option<u64>,
    len: u64,
    /// The hash of the keys that lead to this container.
    path: u64,
    /// Whether this is part of a key, where the order of an array tells `(1, 2)` from `(2, 1)`.
    is_in_key: bool,
    /// The hash of the key whose value is next.
    key: Option<u64>,
    /// The hashes of the elements or entries, with and without their order.
    ordered: u64,
    unordered: u64,
}

impl Container {
    fn new(major: u8, declared_len: Option<u64>, parent: Option<&Container>) -> Container {
        let path = parent.map_or(0, |parent| parent.key.map_or(parent.path, |key| combine(parent.path, key)));
        let is_in_key = parent.is_some_and(|parent| parent.is_in_key || parent.expects_key());
        Container { major, declared_len, len: 0, path, is_in_key, key: None, ordered: 0, unordered: 0 }
    }

    fn expects_key(&self) -> bool {
        self.major == MAP && self.key.is_none()
    }

    fn add(&mut self, item: u64) {
        if self.expects_key() {
            self.key = Some(item);
            return;
        }
        let item = self.key.take().map_or(item, |key| combine(key, item));
        self.ordered = combine(self.ordered, item);
        self.unordered = self.unordered.wrapping_add(item);
        self.len += 1;
    }

    fn is_complete(&self) -> bool {
        self.declared_len.is_some_and(|declared| self.len >= declared)
    }

    fn hash(&self) -> u64 {
        let items = if self.is_in_key && self.major != MAP { self.ordered } else { self.unordered };
        combine(self.major.into(), items)
    }
}

fn hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

fn combine(first: u64, second: u64) -> u64 {
    hash([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}
