//! How the server drives the state machine: it applies the committed entries, compacts the stored state, and
//! compares that state with its peers.

mod apply;
pub(super) mod compaction;
pub(super) mod divergence;
pub(crate) mod polling;
mod skips;
pub(super) mod slices;
mod subscribers;
mod time;
