//! Fuzzes the simulator's parsers for fault plans and scenarios.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| devts_fuzz::plans::play(data));
