//! Fuzzes the frame decoder.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::fuzzed::frames::play(data));
