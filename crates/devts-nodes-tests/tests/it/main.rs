//! The integration tests of `devts-nodes`, compiled as a single binary.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod backup_files;
mod backups;
mod cluster;
mod convergence;
mod countdowns;
mod deployment;
mod digests;
mod everywhere;
mod expiry;
#[path = "../../../devts-nodes/src/store/from_seeds.rs"]
mod from_seeds;
mod hub;
mod layers;
mod logs;
mod on_disk;
mod process;
mod queue;
mod queue_commands;
mod queue_gauges;
mod queue_smol;
mod raft_core;
mod reads;
mod remote_puts;
mod services;
mod sessions;
mod sessions_axum;
mod sessions_faults;
mod simulated;
mod store;
mod store_bootstrap;
mod store_data_loss;
mod store_disks;
mod store_error_codes;
mod store_events;
mod store_faults;
mod store_files;
mod store_hosts;
mod store_large_states;
mod store_leases;
mod store_machine;
mod store_mistakes;
mod store_mixed_versions;
mod store_recovery;
mod store_runs;
mod store_scaling;
mod store_schedule;
mod store_startup;
mod store_status;
mod store_traffic;
mod store_upgrades;
mod updates;
