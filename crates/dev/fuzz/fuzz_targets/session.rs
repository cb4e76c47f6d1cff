//! Fuzzes two sessions and the links between them.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::fuzzed::session::play(data));
