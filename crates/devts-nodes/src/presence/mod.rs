//! Who is online, across all instances of a service. See [`Presence`].
//!
//! The entries are an [`Owned`](devts::parts::Owned) of the [hub](crate::Hub), in which each topic can have
//! its own type of metadata.

mod entry;
mod follow;
mod handle;

pub use entry::{Entry, EntryId, PresenceEvent, Roster};
pub use follow::PresenceFeed;
pub use handle::{Presence, Tracked};
