//! Tests sessions, which carry calls, channels and snapshots across link failures, including peers that stop,
//! stall or violate the protocol.

mod delivery;
mod malformed;
mod refusals;
mod wire;

pub(crate) use crate::common::pair;
