//! What exists only for the previous release: a feature bit that its nodes expect, and its public names.

mod names;

pub use names::Learnt;

/// Bit of [`Hello::features`](crate::wire::Hello::features): the sender understands the refusal code
/// `NotAdmitted`. Every node sets this bit, and this release does not read it.
pub const KNOWS_NOT_ADMITTED: u64 = 64;

/// The feature bits that every `Hello` carries. Without [`KNOWS_NOT_ADMITTED`], a node of the previous
/// release would report a rejection by its admission rule as `ClusterFull`.
pub(crate) const ALWAYS_ANNOUNCED: u64 = KNOWS_NOT_ADMITTED;
