//! The integration tests of `devts-proto`, except for the quick tests in `../quick`.

#![allow(clippy::unwrap_used, reason = "a panic is the right way for a test to fail")]

#[path = "../common/mod.rs"]
mod common;

mod acks;
mod certificates;
mod churn;
mod cluster_ids;
mod cluster_names;
mod dial_back;
mod duplicate_ids;
mod encrypted;
mod ended_lives;
mod expired_origins;
mod full_histories;
mod fuzzed;
mod history_model;
mod hostile_reports;
mod hostile_tunnels;
mod ignorers;
mod interleavings;
mod large_clusters;
mod receive_budget;
mod returning_members;
mod session;
mod slow_readers;
mod stats;
mod transcript;
mod wire_lists;
mod wire_properties;

use common::{wire_samples, world};
use devts_fixtures::local_node;
