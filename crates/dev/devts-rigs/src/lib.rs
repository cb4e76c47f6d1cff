//! The randomized simulation, which the `soak` rig and the smoke tests share.

#[cfg(feature = "soak")]
pub mod soak;
