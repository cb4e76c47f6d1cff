//! The part of rate limiting that runs in the turns of a key's owner.

pub(crate) mod buckets;
pub(crate) mod events;
