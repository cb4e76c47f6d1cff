//! Tests sessions, which carry calls, channels and snapshots across link failures, including peers that stop,
//! stall or violate the protocol.

mod calls;
mod channels;
mod delivery;
mod malformed;
pub(crate) mod pair;
mod refusals;
mod resume;
mod states;
mod wire;
