//! The part of rate limiting that runs in the hubs: the buckets, and the protocol that moves them.
//!
//! Each hub derives a *roster* from its view: the hubs that may own keys. A key belongs to the hub of the
//! roster that ranks highest for it. Rosters differ briefly during a change, so three rules ensure that one
//! hub at a time decides for a key, and that it has the key's latest bucket:
//!
//! 1. A hub decides only for the keys that it owns in its own roster, and redirects other requests.
//! 2. When its roster changes, a hub *sweeps* its buckets, and hands those that it no longer owns to their
//!    owners. A receiver accepts them only if it has the same roster, so a bucket never arrives at a hub that
//!    has already swept and would have to pass it on.
//! 3. Until every peer reports that it has swept for the same roster, an owner fetches a key's bucket from
//!    the remaining peers before each decision. A peer that responds with that roster has stopped deciding
//!    for the key, by the first rule.
//!
//! A stopping hub removes itself from the roster, and stays until it has swept. If the hubs do not agree
//! before a request is about to time out, the hub that has the request decides with the bucket that it has.
//! A refund fails instead, because the bucket that arrives later could undo it.
//!
//! A hub that has stepped aside is in no roster, so its keys start with full buckets, as after a failure.

mod batches;
mod bucket;
mod buckets;
pub(crate) mod events;
#[cfg(feature = "tower")]
pub(crate) mod fallback;
mod hand_over;
mod requests;
mod roster;
mod route;
pub(crate) mod shortcut;
pub(crate) mod state;
mod waiting;
