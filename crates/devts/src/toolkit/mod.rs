//! Building blocks for implementing reusable nodes. The nodes of `devts-nodes` are built from these.
//!
//! A handler must not block, and most of this module exists to keep handlers from waiting for something slow,
//! such as a stalled logger, a slow disk or a subscriber that does not read.
//!
//! | task | use |
//! |---|---|
//! | stream changes to subscribers | [`FeedSender`] |
//! | let other tasks read state without a turn | [`SharedState`], [`SharedReader`] |
//! | send a request to the owner of a key, or to all members of a kind | [`Cluster::request_owner`], [`Cluster::request_all`] |
//! | send a request to the replicas of a key, and wait for a quorum | [`Cluster::request_quorum`] |
//! | find a key's owner from its hash | [`key_hash`], [`owner_rank`] |
//! | limit a wait, and retry | [`Cluster::with_timeout`], [`Backoff`] |
//! | publish metrics | [`Cluster::increment_counter`], [`Cluster::set_gauge`] |
//! | warn before a bound is reached | [`report_usage`] |
//! | log without blocking the node | [`log_line`], [`warn_throttled`] |
//! | share a value between a node and its handles | [`extension`] |
//! | do disk I/O, for example on a [`Journal`](crate::data::Journal) | [`unblock_disk`], [`Cluster::open_directory`], [`Cluster::open_when_unlocked`] |
//! | store or replicate values of a user's type | with the feature `cbor`: `to_cbor`, `to_cbor_unchecked`, `from_cbor_seed` |
//!
//! Functions that act for a node take its [`Cluster`]. A [`Context`](crate::Context) and a
//! [`NodeHandle`](crate::NodeHandle) both dereference to it.

#[cfg(feature = "cbor")]
mod cbor;
pub(crate) mod detached;
pub(crate) mod disk;
mod extension;
pub(crate) mod feed;
pub(crate) mod journal_time;
mod lazy;
pub(crate) mod logging;
mod quorum;
pub(crate) mod requests;
pub(crate) mod schema;
pub(crate) mod seeds;
mod shared_reader;
mod shared_state;
mod standby;
pub(crate) mod turns;
mod usage;

#[cfg(doc)]
use crate::api::cluster::Cluster;

pub use crate::members::placement::{key_hash, owner_rank};
pub use crate::sync::backoff::Backoff;
#[cfg(feature = "cbor")]
pub use cbor::{from_cbor_seed, to_cbor, to_cbor_unchecked};
pub use disk::unblock_disk;
pub use extension::extension;
pub use feed::FeedSender;
pub use logging::{log_line, warn_throttled};
pub use quorum::RequestQuorum;
pub use requests::{Replies, RequestAll, RequestOwner};
pub use shared_reader::SharedReader;
pub use shared_state::SharedState;
pub use usage::report_usage;
