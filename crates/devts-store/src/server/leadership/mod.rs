//! Elections, and moving the leadership to another voter.

pub(super) mod abdication;
mod election;
pub(super) mod leader_feed;
mod pre_vote;
pub(crate) mod succession;
