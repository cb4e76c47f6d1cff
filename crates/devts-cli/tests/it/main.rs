//! Integration tests that run the `devts` binary against clusters in the test process.

#![allow(clippy::unwrap_used, reason = "a panic is the right way for a test to fail")]

#[cfg(unix)]
mod backup;
mod calls;
mod cluster;
mod inspect;
mod instances;
mod keygen;
mod kv;
mod leases;
mod measure;
mod named_maps;
mod queue;
mod queue_push;
mod restore;
mod stream;
#[cfg(unix)]
mod terminal;
