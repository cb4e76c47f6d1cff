//! Fuzzes the parsing and comparison of the event schemas that peers send as text.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::shape::play(data));
