//! The decisions on which the safety of the data and of its callers depends, as functions of plain values.
//!
//! The server collects the values and acts on the result. Nothing here has a node, a clock or a disk, so a
//! unit test can state each case directly.

pub(crate) mod comparison;
pub(crate) mod disk_id;
pub(crate) mod files;
pub(crate) mod founding;
pub(crate) mod health;
pub(crate) mod initial_state;
pub(crate) mod rival;
pub(crate) mod space;
pub(crate) mod voting;
