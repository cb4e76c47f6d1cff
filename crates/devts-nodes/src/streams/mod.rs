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
//! - A subscriber that has missed nothing resumes without `Lagged`, even after the retention, except in the
//!   cases below.
//!
//! # Needless `Lagged`
//!
//! To tell a quiet stream from a loss, each instance remembers the last removed message of 100 000 streams.
//! It keeps them in memory, and fetches them from its peers after a restart, which can delay a `Lagged` by up
//! to 10 s. A cursor that is older than the retained messages, and therefore also [`Cursor::OLDEST`], can get
//! a needless `Lagged` in two cases:
//!
//! - More than 100 000 streams have lost a message after the cursor. `devts_stream_removals_forgotten` counts
//!   the excess.
//! - The instance has restarted, and reaches no peer that remembers, for example because it is the only
//!   instance.
//!
//! For `Cursor::OLDEST`, both are permanent. Once any message has expired, a restart of the only instance or
//! of all instances at once, or a restore, can make **every later replay start with `Lagged`, even that of a
//! new stream**: nothing on disk tells a new stream from one whose messages have expired. To replay a stream
//! without that, store the result of [`Streams::cursor`] before its first append, and start there.
//!
//! # Failures
//!
//! - If an instance is cut off, its subscribers get only heartbeats. When it returns, they get the missed
//!   messages or `Lagged`.
//! - If all disks of the streams are lost, the instances do not serve until you restore the streams, or run
//!   `devts init --kind`. All cursors then get `Lagged`.
//!
//! # Throughput
//!
//! The streams are a [`Store`](crate::store::Store) of their own. Every instance holds all messages in
//! memory, several times over, so adding instances does not raise the rate of appends. Combine tiny messages,
//! such as the tokens of a language model.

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
mod resumption;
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
