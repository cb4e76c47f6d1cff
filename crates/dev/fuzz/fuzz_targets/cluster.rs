//! Fuzzes a cluster of engines with sequences of inputs.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::fuzzed::cluster::play(data));
