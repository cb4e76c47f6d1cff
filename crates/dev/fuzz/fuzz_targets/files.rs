//! Fuzzes the parsers for the files that devts reads.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::files::play(data));
