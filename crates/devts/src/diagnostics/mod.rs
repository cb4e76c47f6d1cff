//! Diagnostics: statistics, explanations of membership decisions, the queries with which other members
//! fetch both, and logging. The driver collects the data, and this module defines and formats it.

pub(crate) mod awaited;
pub(crate) mod logging;
pub(crate) mod monitor;
pub(crate) mod names;
pub(crate) mod queries;
pub mod remote;
pub mod stats;
pub mod why;
