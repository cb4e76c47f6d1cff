//! The tests that run this example are in `crates/dev/devts-system-tests`. This file makes `cargo test
//! --workspace` build the program for them, which cargo only does for a package that has an integration test.
