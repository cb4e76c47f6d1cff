//! The integration tests of `devts-cli`, except for the quick tests in `../quick`.

#![allow(clippy::unwrap_used, reason = "a panic is the right way for a test to fail")]

#[path = "../common/mod.rs"]
mod common;

#[cfg(unix)]
mod backup;
mod calls;
mod init;
mod instances;
mod measure;
mod named_maps;
mod queue_push;
mod restore;
#[cfg(unix)]
mod terminal;

use common::{cluster, stores};
