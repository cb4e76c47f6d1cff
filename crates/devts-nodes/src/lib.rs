//! Ready-made nodes, written on the public API of devts like any other node. [`Kv`] is a replicated map in memory. [`store`] has a small map that a
//! majority agrees on, and leases: a job that runs on exactly one node.
//!
//! ```
//! use devts_nodes::{Fed, Kv, KvHandle};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let first = devts::join((), Kv::default()).await?;
//! let second = devts::join(first.address(), Kv::default()).must_join().await?;
//! let (one, two) = (KvHandle::from(first.clone()), KvHandle::from(second.clone()));
//!
//! let (_, mut changes) = two.watch("drinks/").await?;
//! one.put("drinks/hot", "tea").await?;
//! if let Some(Fed::Item(change)) = changes.next().await {
//!     assert_eq!(change.key, "drinks/hot");
//! }
//! # second.stop().await?; Ok(first.stop().await?) }) }
//! ```
//!
//! The page `docs/kv.md` of the repository has sessions and the limits.

mod clock;
mod feed;
mod hash;
mod kv;
mod limits;
#[cfg(feature = "page")]
pub mod page;
pub mod store;

pub use clock::Stamp;
pub use devts::{Fed, Feed};
pub use kv::deprecated::ClockTooFarAhead;
#[allow(deprecated, reason = "for programs that name it")]
pub use kv::deprecated::{Clock, Store};
pub use kv::entry::{Entry, Saw, Version};
pub use kv::handle::KvHandle;
pub use kv::map::{Applied, Change, KvMap, Overwrote, Snapshot, Write};
pub use kv::node::{Kv, KvConfig, KvError, KvInfo, Written};
pub use kv::notice::{Notice, Refusal};
pub use kv::remote::{RemoteChanges, RemoteKv};
pub use kv::writing::Writing;
pub use limits::{KEY_MAX, Limits, VALUE_MAX, WriteError};
