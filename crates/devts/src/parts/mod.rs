//! Parts: fields of a node that bring their own handlers and hooks.
//!
//! | To | Use |
//! |---|---|
//! | share state that each member owns, and that disappears with its member | [`Owned`] |
//! | send messages to subscribers on all members, without waiting for any | [`Broadcast`] |
//! | do both with one heartbeat | [`Combined`] |
//! | write a part of your own | [`Part`] |
//!
//! Register a part in the [`node`](macro@crate::node) attribute, with its field and its wire name. It
//! communicates only with the parts of that name on members of the same kind.
//!
//! ```
//! use devts::parts::Owned;
//!
//! #[derive(Default)]
//! struct Board {
//!     cursors: Owned<(u32, u32)>,
//! }
//!
//! #[devts::node("board", parts(cursors = "board.cursors"))]
//! impl devts::Node for Board {}
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! # let process = devts::Process::new(());
//! let node = process.join(Board::default()).await?;
//! let cursor = node.with(|board, _| board.cursors.insert("drawing/7", "ada", &(0, 0))).await??;
//! cursor.update(&(3, 4)).await?;
//!
//! let cursors = node.with(|board, _| board.cursors.list("drawing/7")).await??;
//! assert_eq!(cursors["ada"][0].value, Ok((3, 4)));
//! # Ok(node.stop().await?) }) }
//! ```
//!
//! A part can be used from the node's `joined` hook to its `stopping` hook, including both. It is not stored
//! on disk and does not belong in a snapshot. Members send nothing to the parts of a
//! [guest](crate::Builder::guest), which logs a warning about that.

mod broadcast;
mod congestion;
mod error;
mod handle;
mod owned;
mod pacing;
mod part;
mod prefixed;
mod protocol;
mod register;
mod subscribers;
mod value;

pub use broadcast::subscription::{Subscription, Subscriptions};
pub use broadcast::{Broadcast, BroadcastStats};
pub use error::PartError;
pub use handle::PartHandle;
pub use owned::changes::{Change, Changes, Entry, Roster};
pub use owned::guard::EntryGuard;
pub use owned::index::EntryId;
pub use owned::listing::Listing;
pub use owned::{Owned, OwnedStats};
pub use part::{Part, PartEvents};
pub use prefixed::PartName;
pub use protocol::Combined;
pub use value::{Encoded, Value};
