//! The reasons why a join can fail. Joining itself is implemented in [`crate::start`].

pub(crate) mod error;
pub(crate) mod seed_fault;
