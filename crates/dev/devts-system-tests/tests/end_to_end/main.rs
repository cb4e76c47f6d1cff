//! Runs the examples as real processes on smol and tokio in one cluster, with ordinary and hostile input.
//!
//! The examples belong to other packages. `cargo test --workspace --no-run` builds them, except that those
//! with tests of their own need `cargo build --workspace --examples`.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[cfg(target_os = "linux")]
mod alerts;
mod bank;
#[cfg(target_os = "linux")]
mod blobs;
mod browser;
mod chaos;
#[cfg(target_os = "linux")]
mod deploy;
#[cfg(target_os = "linux")]
mod exposition;
mod failover;
#[cfg(target_os = "linux")]
mod first_start;
mod flood;
mod hostile;
mod http;
#[cfg(target_os = "linux")]
mod idle_clients;
mod jobs;
mod lost_update;
#[cfg(target_os = "linux")]
mod machines;
mod member;
mod membership;
mod page;
mod page_freshness;
mod page_map;
mod page_queues;
mod page_token;
#[cfg(target_os = "linux")]
mod partition;
#[cfg(target_os = "linux")]
mod pods;
mod process;
mod redb;
mod register;
mod replacement;
mod rooms;
mod runtimes;
#[cfg(target_os = "linux")]
mod secured;
#[cfg(target_os = "linux")]
mod service;
mod signals;
#[cfg(target_os = "linux")]
mod silent_log;
mod sqlite;
mod stats;
#[cfg(target_os = "linux")]
mod systemd;
mod three;
mod three_page;
mod tutorial;
mod unlogged;
mod upgrade;
mod visitors;
mod why;
