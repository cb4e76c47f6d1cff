//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(dead_code, reason = "other modules use more of the helpers, and `main.rs` reports the unused ones")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod cluster;
mod inspect;
mod keygen;
mod kv;
mod leases;
mod queue;
mod stream;
