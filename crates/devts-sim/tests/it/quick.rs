//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod conformance;
