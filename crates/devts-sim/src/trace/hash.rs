//! Hashes traces and byte strings. The hash is fast and identical on all platforms, but it is not
//! cryptographic.

use super::line::What;

const MULTIPLIER_1: u64 = 0x9E37_79B9_7F4A_7C15;
const MULTIPLIER_2: u64 = 0xD6E8_FEB8_6659_FD93;

/// A running hash of trace lines. Each step is a bijection, so two traces that differ in exactly one word
/// never collide.
#[derive(Clone, Copy, Debug)]
pub(super) struct RollingHash(u64);

impl Default for RollingHash {
    fn default() -> RollingHash {
        RollingHash(MULTIPLIER_1)
    }
}

impl RollingHash {
    #[inline]
    pub(super) fn line(&mut self, at: u64, what: &What) {
        let [kind, first, second] = what.words();
        self.0 = step(step(step(step(self.0, at), kind), first), second);
    }

    pub(super) fn value(self, len: u64) -> u64 {
        finish(step(self.0, len))
    }
}

/// Hashes a byte string. [`What::Write`](crate::What::Write) stores this hash instead of the written bytes.
///
/// ```
/// use devts_sim::hash_bytes;
///
/// assert_eq!(hash_bytes(b"a frame"), hash_bytes(b"a frame"));
/// assert_ne!(hash_bytes(b"a frame"), hash_bytes(b"a frame\0"));
/// ```
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    // Two independent lanes, which the processor computes in parallel.
    let mut even = MULTIPLIER_1;
    let mut odd = MULTIPLIER_2;
    let (pairs, remainder) = bytes.as_chunks::<16>();
    for pair in pairs {
        even = step(even, word(&pair[..8]));
        odd = step(odd, word(&pair[8..]));
    }
    for rest in remainder.chunks(8) {
        even = step(even, word(rest));
    }
    finish(step(step(even, odd), bytes.len() as u64))
}

/// Reads up to eight bytes as a zero-padded word. The length is hashed separately.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

#[inline]
fn step(state: u64, word: u64) -> u64 {
    let mixed = (state ^ word).wrapping_mul(MULTIPLIER_2);
    mixed ^ (mixed >> 32)
}

fn finish(state: u64) -> u64 {
    let mixed = (state ^ (state >> 29)).wrapping_mul(MULTIPLIER_1);
    mixed ^ (mixed >> 32)
}
