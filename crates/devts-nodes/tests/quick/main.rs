//! The quick tests of `devts-nodes`. Its other integration tests are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[path = "../common/mod.rs"]
mod common;

mod backup_files;
mod bounds;
mod convergence;
mod deployment;
mod hub;
mod layers;
mod on_disk;
mod page_access;
mod queue;
mod queue_keys;
mod services;
mod services_directories;
mod sessions;
mod streams;
mod updates;
mod workers;

use common::{kv_nodes, queues, session_requests};
