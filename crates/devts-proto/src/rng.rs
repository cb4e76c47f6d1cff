//! The engine's only source of randomness, so that one random seed reproduces an entire execution.

/// The splitmix64 generator (Steele, Lea, Flood 2014). It is fast and good enough for jitter and ids, but not
/// cryptographically secure.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator whose output is determined by `seed`.
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// Returns the next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Fills `bytes` with random data in 8-byte words. A shorter remainder is left unchanged.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        bytes.as_chunks_mut().0.fill_with(|| self.next_u64().to_le_bytes());
    }

    /// Returns a number in `0..bound`, which must not be empty. The bias is below `bound / 2^64`.
    pub fn below(&mut self, bound: u64) -> u64 {
        debug_assert!(bound > 0, "bound must not be zero");
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }
}
