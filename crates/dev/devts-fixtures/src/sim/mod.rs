//! The fixtures for simulated nodes of any kind. The crate root exports them.

mod cluster;
pub mod cpu;
pub mod disks;
mod forward;
mod links;
pub mod load;
pub mod logs;
pub mod nodes;
mod reports;
mod world;

pub use cluster::{Operate, with_history};
pub use links::{slow_link, slow_one_way};
pub use reports::{drain, error_chain, gauge};
pub use world::{finish_within, timeout, try_with_world, wait_while, with_world};
