//! The command `devts` as a process, beside clusters in this one.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

#[cfg(unix)]
mod backup;
mod calls;
mod cluster;
mod keygen;
mod kv;
mod leases;
mod look;
mod measure;
#[cfg(unix)]
mod terminal;
