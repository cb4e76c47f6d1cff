//! Who is online, across all instances of a service. See [`Presence`].
//!
//! Each [hub](crate::Hub) is the only writer of its own entries, so there are no conflicts to resolve. It
//! sends every change to the other hubs, which keep a replica of its entries for as long as it is in their
//! view.

mod entry;
mod follow;
mod handle;

pub use crate::hub::presence::index::EntryId;
pub use entry::{Entry, PresenceEvent, Roster};
pub use follow::PresenceFeed;
pub use handle::{Presence, Tracked};
