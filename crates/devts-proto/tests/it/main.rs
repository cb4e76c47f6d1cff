//! The engine's integration tests, compiled as one binary with a module per topic.
//!
//! There are two harnesses: `world` simulates a cluster of engines in virtual time, and `local_node` runs a
//! single engine whose peers are played by the test.

#![allow(clippy::unwrap_used, reason = "a panic is the right way for a test to fail")]

mod acks;
mod admission;
mod bystanders;
mod certificates;
mod churn;
mod cluster;
mod cluster_names;
mod compat;
mod dial_back;
mod duplicate_ids;
mod encrypted;
mod ended_lives;
mod expired_origins;
mod founding;
mod full_histories;
mod fuzzed;
mod guests;
mod history;
mod history_model;
mod hostile;
mod hostile_reports;
mod hostile_tunnels;
mod interleavings;
mod large_clusters;
mod layers;
mod local_node;
mod malformed_frames;
mod receive_budget;
mod relays;
mod returning_members;
mod session;
mod slow_readers;
mod stats;
mod transcript;
mod wire_format;
mod wire_lists;
mod wire_properties;
mod wire_samples;
mod world;
