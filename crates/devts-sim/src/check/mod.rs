//! Checkers for the guarantees of a cluster. They operate on plain data recorded during a run.
//!
//! [`register`] checks that a key-value store is linearizable. `devts::sim` runs the other two by itself:
//!
//! - `delivery`: each node handles each event once and in order, or is notified of a gap.
//! - `calls`: sends arrive at most once and in order, and requests complete once and on time.

#[doc(hidden)]
pub mod calls;
#[doc(hidden)]
pub mod delivery;
mod life;
pub mod register;

#[doc(hidden)]
pub use life::LifeId;
