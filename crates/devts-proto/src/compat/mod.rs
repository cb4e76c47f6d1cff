//! Public names that exist only for programs that were written against 0.1.0 or 0.1.1.

mod names;

pub use names::Learnt;

/// Bit of [`Hello::features`](crate::wire::Hello::features): the sender understands the refusal code
/// `NotAdmitted`. Since 0.1.2, no node sets or reads this bit.
pub const KNOWS_NOT_ADMITTED: u64 = 64;
