//! Runs the examples as real processes on smol and tokio in one cluster, with ordinary and hostile input.
#![cfg(all(unix, feature = "smol", feature = "tls", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[cfg(target_os = "linux")]
mod alerts;
mod bank;
mod browser;
mod chaos;
mod chat;
#[cfg(target_os = "linux")]
mod deploy;
mod flood;
mod hostile;
mod http;
mod jobs;
#[cfg(feature = "sim")]
mod lost_update;
#[cfg(target_os = "linux")]
mod machines;
mod member;
mod membership;
mod page;
#[cfg(target_os = "linux")]
mod partition;
#[cfg(target_os = "linux")]
mod pods;
mod process;
mod register;
mod replacement;
mod rooms;
#[cfg(target_os = "linux")]
mod secured;
#[cfg(target_os = "linux")]
mod service;
mod signals;
#[cfg(target_os = "linux")]
mod silent_log;
#[cfg(feature = "sim")]
mod stats;
#[cfg(target_os = "linux")]
mod systemd;
mod three;
#[cfg(feature = "sim")]
mod tutorial;
#[cfg(feature = "cbor")]
mod upgrade;
mod visitors;
#[cfg(feature = "sim")]
mod why;
