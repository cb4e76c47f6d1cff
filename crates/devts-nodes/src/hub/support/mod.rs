//! What rate limits, presence and topics have in common.

pub(crate) mod error;
pub(crate) mod peers;
