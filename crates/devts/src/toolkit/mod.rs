//! Building blocks for implementing reusable nodes. `Kv` and `Store` of `devts-nodes` are built from these.
//!
//! A handler must not block, and most of this module exists to keep handlers from waiting for something slow,
//! such as a stalled logger, a slow disk or a subscriber that does not read.
//!
//! | task | use |
//! |---|---|
//! | log without blocking the node | [`log_line`], [`warn_throttled`] |
//! | format values as devts does in its own logs | [`format_size`], [`format_utc`] |
//! | let other tasks read state without a turn | [`SharedState`], [`share_state`], [`StateReader`] |
//! | send a request from a handler, and await it elsewhere | [`poll_detached`] |
//! | stream changes to one subscriber | [`FeedQueue`], [`feed_from_queue`] |
//! | stream the same changes to many subscribers | [`FeedRing`], [`feed_from_ring`] |
//! | share a value between a node and its handles | [`extension`] |
//! | do disk I/O, for example on a [`Journal`](crate::data::Journal) | [`unblock_disk`], [`open_directory`], [`open_when_unlocked`] |
//! | store or replicate values of a user's type | [`schema_of`]; with the feature `cbor`: `to_cbor`, `to_cbor_unchecked`, `from_cbor_seed` |
//! | stay up until other stopping processes have finished their work | [`stand_by`], [`work_finished`], [`time_to_finish`] |
//! | validate configuration before joining | [`validate_seeds`] |
//!
//! Functions that act for a node take its [`Cluster`](crate::Cluster). A [`Context`](crate::Context) and a
//! [`NodeHandle`](crate::NodeHandle) both dereference to it.

#[cfg(feature = "cbor")]
mod cbor;
mod detached;
mod disk;
mod extension;
mod feed;
mod logging;
mod schema;
mod seeds;
mod shared_state;
mod standby;

pub use crate::sync::backoff::Backoff;
pub use crate::sync::feed::FeedQueue;
pub use crate::sync::ring::FeedRing;
pub use crate::text::date::format_utc;
#[cfg(feature = "cbor")]
pub use cbor::{from_cbor_seed, to_cbor, to_cbor_unchecked};
pub use detached::poll_detached;
pub use disk::{open_directory, open_when_unlocked, unblock_disk};
pub use extension::extension;
pub use feed::{feed_from_queue, feed_from_ring};
pub use logging::{format_size, log_line, warn_throttled};
pub use schema::schema_of;
pub use seeds::{InvalidSeed, validate_seeds};
pub use shared_state::{SharedState, StateReader, share_state};
pub use standby::{stand_by, time_to_finish, work_finished};
