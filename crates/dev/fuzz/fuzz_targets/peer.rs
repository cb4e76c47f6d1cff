//! Fuzzes an engine with arbitrary input from one peer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::fuzzed::peer::play(data));
