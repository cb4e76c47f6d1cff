//! Public names that exist only for programs that were written against 0.1.0 or 0.1.1.

mod names;

pub use names::Learnt;

/// Bit of [`Hello::features`](crate::wire::Hello::features): the sender understands the refusal code
/// `NotAdmitted`. Only 0.1.0 reads this bit. 0.1.1 still sets it, so it cannot be given another meaning.
pub const KNOWS_NOT_ADMITTED: u64 = 64;
