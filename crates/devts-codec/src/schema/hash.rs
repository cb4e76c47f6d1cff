//! The hash function of schema fingerprints.

/// The 64-bit FNV-1a hash. It is stable and simple. Collision resistance is not needed, because a malicious
/// peer could simply send a false fingerprint.
pub fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
