//! Checkers for the guarantees of a cluster. They operate on plain data recorded during a run.
//!
//! - [`delivery`]: each node handles each event once and in order, or is notified of a gap.
//! - [`calls`]: sends arrive at most once and in order, and requests complete once and on time.
//! - [`register`]: a key-value store is linearizable.

pub mod calls;
pub mod delivery;
mod life;
pub mod register;

pub use life::LifeId;
