//! The integration tests of `devts-nodes`, except for the quick tests in `../quick`.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

#[path = "../common/mod.rs"]
mod common;

mod auto_traits;
mod backup_outages;
mod backup_sources;
mod backup_states;
mod backups;
mod cluster;
mod competing_writers;
mod countdowns;
mod crash_expiry;
mod creation;
mod deployment;
mod digests;
mod everywhere;
mod everywhere_mixed;
mod expiry;
mod failed_restores;
mod first_starts;
mod instance_readiness;
mod instances;
mod large_maps;
mod named_maps;
mod permissions;
mod process;
mod public_reports;
mod queue_bounds;
mod queue_bulk;
mod queue_commands;
mod queue_delays;
mod queue_gauges;
mod queue_smol;
mod reads;
mod releases;
mod remote_puts;
mod remote_watches;
mod restarts;
mod service_reports;
mod services_isolation;
mod services_maps;
mod sessions_axum;
mod sessions_bounds;
mod sessions_durability;
mod sessions_faults;
mod sessions_hangs;
mod sessions_logouts;
mod sessions_overload;
mod sessions_public_api;
mod sessions_upgrade;
mod sessions_users;
mod simulated;
mod starting_alone;
mod store_recovery;
mod streams;
mod workers;
mod write_traffic;

use sessions_public_api::{kv, limits, session_policy};

use common::{kv_nodes, queues, session_requests};
