//! A session store for [`tower-sessions`](https://docs.rs/tower-sessions) 0.15, on a [`Kv`](crate::Kv).
//!
//! See [`SessionStore`] for an example and the guarantees.

mod admission;
mod cut_off;
mod data;
mod expiry;
mod keys;
mod lookup;
mod operations;
mod pauses;
mod search;
mod signing;
mod staleness;
mod store;
#[cfg(test)]
mod tests;
mod upgrade;
mod upkeep;
mod usage;
mod users;

pub use store::SessionStore;
