//! The bodies of the fuzz targets in `crates/dev/fuzz`, and regression tests for the inputs on which they
//! failed. Each input is a byte string that determines every step.
#![allow(dead_code, unreachable_pub, reason = "the fuzz targets are in another crate")]

pub mod cluster;
pub mod frames;
pub mod peer;
pub mod session;

/// The unread part of the fuzzer's input. Reads past the end return zeros.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    pub fn flag(&mut self) -> bool {
        self.byte() & 1 != 0
    }

    /// Consumes up to `len` bytes.
    pub fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Returns a number in `0..end`.
    pub fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end
    }

    /// Returns a number that is small, a power of four, or close to `u64::MAX`.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            byte @ ..=199 => u64::from(byte),
            byte @ 200..=229 => 1 << (2 * (byte - 199)),
            byte => u64::MAX - u64::from(255 - byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{cluster, frames, peer, session};
    use devts_proto::rng::Rng;

    /// A smoke test that keeps the fuzz targets working between fuzzing runs.
    #[test]
    #[ignore = "slow"]
    fn fuzz_targets_pass_on_random_inputs() {
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let len = rng.below(300);
            let input: Vec<u8> = (0..len).map(|_| rng.next_u64() as u8).collect();
            frames::play(&input);
            session::play(&input);
            if seed < 200 {
                peer::play(&input);
            }
            if seed < 20 {
                cluster::play(&input);
            }
        }
    }
}
