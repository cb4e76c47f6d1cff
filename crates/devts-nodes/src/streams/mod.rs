//! Topics with a short, replicated history, which a subscriber can resume on any instance.
//!
//! ```
//! use devts_nodes::streams::{StreamItem, Streams};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let process = devts::Process::temporary()?;
//! let streams = Streams::start(&process).await?; // after `Services::start`, if you use that
//!
//! let cursor = streams.append("room/7", String::from("seen")).await?;
//! streams.append("room/7", String::from("missed")).await?;
//!
//! let mut lines = streams.subscribe::<String>("room/7", cursor);
//! while let Some(entry) = lines.next().await {
//!     if let StreamItem::Message(line) = entry.item {
//!         assert_eq!(line, "missed");
//!         break;
//!     }
//! }
//! # process.stop().await }) }
//! ```
//!
//! Use a stream if a receiver must not miss a message, and a [topic](crate::topics) otherwise. With the
//! feature `axum`, a handler can return a [`Subscription`] as server-sent events.
//!
//! # Guarantees
//!
//! - When [`Streams::append`] returns `Ok`, the message is durable on a quorum. It fails without one.
//! - All subscribers receive the messages of a stream in the same order.
//! - A subscriber receives each message after its [`Cursor`] exactly once. If one of them is no longer
//!   [retained](Retention), it gets [`StreamItem::Lagged`] in place of all up to the present.
//! - A replay from [`Cursor::OLDEST`] starts with `Lagged` if earlier messages are no longer retained.
//! - [One subscription](Streams::subscribe_all) can read several streams, in the order of their appends.
//! - A slow subscriber delays neither appends nor other subscribers.

// The messages are the state of a `Store`, and a cursor is an index in its Raft log. Each process copies the
// state into a `Mirror`, from which subscribers read without a turn of the store's node.

mod backfill;
mod bound;
mod cursor;
mod delivery;
mod error;
mod handle;
mod log;
mod machine;
mod mirror;
mod remote;
mod removals;
mod retention;
#[cfg(feature = "axum")]
mod sse;
mod subscription;
mod wake_queue;

pub use cursor::Cursor;
pub use error::StreamError;
pub use handle::Streams;
pub use log::StreamStats;
pub use machine::History;
pub use remote::RemoteStreams;
pub use retention::Retention;
#[cfg(feature = "axum")]
#[cfg_attr(docsrs, doc(cfg(feature = "axum")))]
pub use sse::{EventStream, LastEventId};
pub use subscription::{Entry, StreamItem, Subscription};
