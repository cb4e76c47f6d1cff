//! A key-value store that consists of a fixed number of stores, its *shards*. Each instance runs some of them.

mod catalog;
pub mod placement;
pub mod shard;
pub mod shards;
