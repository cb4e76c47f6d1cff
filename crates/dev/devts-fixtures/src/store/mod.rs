//! The fixtures for a simulated store.
//!
//! A test either drives the [`hosts`] of a world itself, or runs a [`workload`] under a `Sim`, which starts
//! the [`stores`] and can inject random faults.

mod download;
pub mod hosts;
pub mod ledger;
pub mod machines;
pub mod recovery;
pub mod stores;
pub mod trail;
pub mod workload;

pub use download::download;
