//! SipHash, for the marks by which a parent recognizes its children.
//!
//! A collision would make a retry skip a child, and the store's own hash has some among short texts. Parents
//! store their marks, so a release that changes a result makes their retries repeat children.

use siphasher::sip::SipHasher13;
use std::hash::Hasher;

pub(super) fn bytes(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

pub(super) fn words(words: &[u64]) -> u64 {
    let mut hasher = SipHasher13::new();
    words.iter().for_each(|word| hasher.write(&word.to_le_bytes()));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    #[test]
    fn stored_hashes_never_change() {
        assert_eq!(super::bytes(b"mail"), 0xb602_b781_10e4_ab1e);
        assert_eq!(super::words(&[1, 2, 3]), 0x8acb_6513_5d8f_2da1);
    }
}
