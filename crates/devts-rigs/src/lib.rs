//! The randomized simulation behind the `soak` rig, and what the benchmarks share with it.

pub mod huge_pages;
pub mod soak;
