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

mod effects;
mod key;
mod node;
mod world;

pub use node::{Bug, Frame, Node};
pub use world::{Faults, Granularity, Step, World};
