//! A run-length encoding, which keeps a backup with a record of 16 MiB small enough for the repository.
//!
//! Each run is its byte, followed by its length (4 bytes, little endian).

#![allow(dead_code, reason = "the writer only encodes, and the tests only decode")]

pub(super) fn encode(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for run in bytes.chunk_by(|left, right| left == right) {
        encoded.push(run[0]);
        encoded.extend(u32::try_from(run.len()).expect("a run is shorter than 4 GiB").to_le_bytes());
    }
    encoded
}

pub(super) fn decode(mut encoded: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some((&[byte, ref length @ ..], rest)) = encoded.split_first_chunk::<5>() {
        bytes.extend(vec![byte; u32::from_le_bytes(*length) as usize]);
        encoded = rest;
    }
    bytes
}
