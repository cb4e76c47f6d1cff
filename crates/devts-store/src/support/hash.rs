//! A 64-bit hash that is stable across nodes, builds and releases. It is not cryptographic, because members
//! are trusted.
//!
//! Inputs that differ only in their first eight bytes collide far more often than by chance, such as `16250`
//! and `36252`. Stored data and the wire fix the function, so use SipHash for anything new.

/// Odd constants with well-spread bits: the golden ratio and the fraction of √2.
const SEED: u64 = 0x9e37_79b9_7f4a_7c15;
const STEP: u64 = 0x6a09_e667_f3bc_c909;

/// Hashes bytes and their length.
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut tail = [0; 8];
    tail[..rest.len()].copy_from_slice(rest);
    let body = words.iter().fold(SEED, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(mix(body, u64::from_le_bytes(tail)), bytes.len() as u64)
}

/// Computes [`hash_bytes`] of bytes that arrive in pieces.
#[derive(Debug)]
pub(crate) struct Hasher {
    hash: u64,
    /// The bytes after the last whole word.
    tail: u64,
    len: u64,
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher { hash: SEED, tail: 0, len: 0 }
    }
}

impl Hasher {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        let missing = (self.len.next_multiple_of(8) - self.len) as usize;
        let (start, aligned) = bytes.split_at(missing.min(bytes.len()));
        start.iter().for_each(|byte| self.push(*byte));
        let (words, rest) = aligned.as_chunks::<8>();
        self.hash = words.iter().fold(self.hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
        self.len += 8 * words.len() as u64;
        rest.iter().for_each(|byte| self.push(*byte));
    }

    fn push(&mut self, byte: u8) {
        self.tail |= u64::from(byte) << (self.len % 8 * 8);
        self.len += 1;
        if self.len.is_multiple_of(8) {
            self.hash = mix(self.hash, std::mem::take(&mut self.tail));
        }
    }

    pub(crate) fn finish(&self) -> u64 {
        mix(mix(self.hash, self.tail), self.len)
    }
}

/// Hashes a sequence of words. The result depends on their order.
pub fn hash_words(words: &[u64]) -> u64 {
    words.iter().fold(SEED, |hash, word| mix(hash, *word))
}

/// Multiplies and folds the 128-bit product, so that every input bit affects every output bit.
fn mix(hash: u64, word: u64) -> u64 {
    let product = u128::from(hash ^ word ^ STEP) * u128::from(SEED ^ hash.rotate_left(32));
    (product as u64) ^ ((product >> 64) as u64) ^ hash.rotate_left(17)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn hash_matches_golden_values() {
        // Nodes of different builds compare digests, so this hash is part of the protocol.
        assert_eq!(hash_bytes(b""), GOLDEN_EMPTY);
        assert_eq!(hash_bytes(b"devts"), GOLDEN_DEVTS);
    }

    #[test]
    fn similar_inputs_do_not_collide() {
        let mut seen = BTreeSet::new();
        for number in 0..100_000_u32 {
            assert!(seen.insert(hash_bytes(&number.to_le_bytes())), "{number} collides");
        }
        assert_ne!(hash_bytes(&[0; 7]), hash_bytes(&[0; 8]));
        assert_ne!(hash_words(&[1, 2]), hash_words(&[2, 1]));
    }

    #[test]
    fn hash_does_not_depend_on_the_size_of_the_pieces() {
        let bytes = Vec::from_iter(1..=50);
        for (len, piece) in (0..=50).flat_map(|len| (1..20).map(move |piece| (len, piece))) {
            let mut hasher = Hasher::default();
            bytes[..len].chunks(piece).for_each(|piece| hasher.update(piece));
            assert_eq!(hasher.finish(), hash_bytes(&bytes[..len]));
        }
    }

    const GOLDEN_EMPTY: u64 = 0xbca9_b60d_ec11_5454;
    const GOLDEN_DEVTS: u64 = 0x1782_6abc_a7dc_45f9;
}
