//! A model of the membership protocol, for a model checker that explores every interleaving of crashes,
//! restarts, link failures, messages and timers.
//!
//! The model uses the real membership rules from [`devts_proto::member`], but reimplements the parts of the
//! engine that apply them. The real engine also manages links and timers, which would make the state space
//! too large.
//!
//! [`World`] is a state, [`World::steps`] lists the enabled transitions, and [`World::take`] applies one.
//! Time advances in *ticks* of half a grace period. `docs/internals/testing.md` lists what the model leaves
//! out.

#![allow(clippy::disallowed_types, reason = "the model checker runs in real time")]

mod effects;
mod key;
mod membership;
mod node;
mod world;
