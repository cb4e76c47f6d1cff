//! The integration tests of `devts`, except for the quick tests in `../quick`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod admission;
mod advertised_names;
mod auto_address;
mod auto_traits;
mod bad_data;
mod bulk_data;
mod by_name;
mod certificates;
mod channel_ends;
mod codecs;
mod crashes;
mod data_directories;
mod disk_writes;
mod dropped_requests;
mod errors;
mod events_by_kind;
mod everywhere;
mod false_reports;
mod feeds;
mod following_changes;
mod foreign_connections;
mod fuzzed;
mod hangs;
mod healing;
mod hostile;
mod ipv6;
mod journal;
mod kept_ids;
mod large_changes;
mod large_states;
mod long_absence;
mod losses;
mod lost_states;
mod macros;
mod messages_to_self;
mod metrics;
mod minorities;
mod missed_events;
mod overload;
mod parts;
mod picking;
mod process;
mod queued_events;
mod quorums;
mod reactions;
mod replacements;
mod requests_by_kind;
mod runtime_shutdown;
mod schemas;
mod second_release;
mod shared_limits;
mod shared_relays;
mod shared_state;
mod shutdown;
mod sim;
mod single_thread;
mod slow_disk;
mod slow_refusals;
mod snapshot_errors;
mod state_selection;
mod stats;
mod status;
mod stored_events;
mod stored_states;
