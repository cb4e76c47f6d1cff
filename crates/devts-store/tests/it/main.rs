//! The integration tests of `devts-store`, compiled as a single binary.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod awkward_moments;
mod bootstrap;
mod bugs;
mod catch_up;
mod copies;
mod data_loss;
mod disk_machine;
mod disks;
mod error_codes;
mod events;
mod failed_listing;
mod faults;
mod feeds;
mod files;
#[path = "../../src/from_seeds.rs"]
mod from_seeds;
mod hosts;
mod kit;
mod large_commands;
mod large_states;
mod layers;
mod leader_changes;
mod leadership;
mod leases;
mod loading;
mod log_lines;
mod logs;
mod machine;
mod mistakes;
mod mixed_versions;
mod names;
mod new_commands;
mod non_voters;
mod observers;
mod order;
mod order_after_kills;
mod placement;
mod raft_core;
mod runs;
mod scaling;
mod schedule;
mod scratch_files;
mod second_store;
mod skipped_fields;
mod sources;
mod startup;
mod status;
mod store;
mod timers;
mod traffic;
mod upgrades;
mod workload;
mod zones;
