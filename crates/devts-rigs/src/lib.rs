//! The randomized simulation behind the `soak` rig, and what the other rigs and the benchmarks share.

pub mod child;
pub mod huge_pages;
pub mod soak;
