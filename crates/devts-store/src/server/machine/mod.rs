//! How the server drives the state machine: it applies the committed entries, compacts the stored state, and
//! compares that state with its peers.

mod apply;
pub(super) mod compaction;
pub(super) mod divergence;
pub(crate) mod polling;
pub(super) mod sample_writer;
mod skips;
pub(super) mod slices;
pub(super) mod split;
mod subscribers;
mod time;
