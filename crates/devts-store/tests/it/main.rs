//! The integration tests of `devts-store`, except for the quick tests in `../quick`.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

#[path = "../common/mod.rs"]
mod common;

mod awkward_moments;
mod background_work;
mod bootstrap;
mod bugs;
mod catch_up;
mod cheap_copies;
mod clocks;
mod copies;
mod data_loss;
mod disk_machine;
mod disks;
mod dropped_calls;
mod elections;
mod embedding;
mod errors;
mod failed_listing;
mod faults;
mod feeds;
mod identity;
mod kit;
mod large_commands;
mod large_state_checks;
mod large_states;
mod leader_changes;
mod leadership;
mod liveness;
mod loading;
mod log_lines;
mod mistakes;
mod mixed_versions;
mod names;
mod new_commands;
mod non_voters;
mod observers;
mod order_after_kills;
mod ordinary_days;
mod overload;
mod placement;
mod raft_core;
mod reads;
mod remote_watches;
mod runs;
mod scaling;
mod scratch_files;
mod second_store;
mod skipped_fields;
mod slow_nodes;
mod startup;
mod status;
mod subscribers;
mod timers;
mod traffic;
mod waiters;
mod zeroed_logs;
mod zones;

use common::{directories, lease_work};
