//! Tests the calls, channels and snapshots that a session carries across link failures.

mod calls;
mod channels;
mod overdraft;
mod resume;
mod states;

pub(crate) use crate::common::pair;
