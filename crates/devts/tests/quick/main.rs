//! The quick tests of `devts`. Its other integration tests are in `../it`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod calls;
mod channels;
mod data;
mod events;
mod following;
mod gaps;
mod joining;
mod layers;
mod membership;
mod partition;
mod restarts;
mod scenarios;
mod secure;
mod seeds;
mod sim;
mod state;
mod stopping;
mod turns;
mod versions;
