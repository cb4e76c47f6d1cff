//! Tests of streams: their calls, resuming under faults, and serving them to a browser.

mod bootstrap;
mod calls;
mod faults;
mod model;
mod quiet;
mod resuming;

use crate::common::instances;
