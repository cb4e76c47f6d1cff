//! The quick tier: a selection of the modules of `main.rs`. See `docs/internals/testing.md`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[macro_use]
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
mod sim {
    mod faults;
    mod formation;
    mod smoke;
}
mod state;
mod stopping;
mod turns;
mod versions;
