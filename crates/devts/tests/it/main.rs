//! The integration tests of `devts`, built as one binary with a module per topic. Most tests run on every
//! runtime and in the simulator (see `common::on_every_runtime!`).

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[macro_use]
mod common;
#[path = "../../../devts-proto/tests/it/local_node/mod.rs"]
mod local_node;

mod admission;
mod advertised_names;
mod apps;
mod auto_address;
mod auto_traits;
mod bad_data;
mod calls;
mod certificates;
mod channels;
mod codecs;
mod crashes;
mod data;
mod data_directories;
mod disk_writes;
mod errors;
mod events;
mod events_by_kind;
mod everywhere;
mod false_reports;
mod feeds;
mod following;
mod following_changes;
mod foreign_connections;
mod fuzzed;
mod gaps;
mod healing;
mod hostile;
mod ipv6;
mod joining;
mod journal;
mod large_states;
mod layers;
mod long_absence;
mod lost_states;
mod macros;
mod membership;
mod messages_to_self;
mod metrics;
mod missed_events;
mod multiple_nodes;
mod old_names;
mod partition;
mod parts;
mod picking;
mod process;
mod queued_events;
mod reactions;
mod requests_by_kind;
mod restarts;
mod runtime_shutdown;
mod scenarios;
mod schemas;
mod second_release;
mod secure;
mod seeds;
mod shared_state;
mod shutdown;
mod sim;
mod single_thread;
mod slow_disk;
mod snapshot_errors;
mod state;
mod state_selection;
mod stats;
mod status;
mod stopping;
mod stored_events;
mod stored_states;
mod turns;
mod versions;
