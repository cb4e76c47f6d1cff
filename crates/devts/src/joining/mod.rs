//! Why a join fails. The join itself is in [`crate::start`].

pub(crate) mod error;
pub(crate) mod seed_fault;
