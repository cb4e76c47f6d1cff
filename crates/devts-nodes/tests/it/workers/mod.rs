//! Running jobs: instances without workers, broken hosts, retries, throttling, fan-outs, blocking code, and
//! warnings.

mod blocking;
mod broken_hosts;
mod model;
mod reserve;
mod retries;
mod throttling;
mod upkeep;
mod warnings;

use crate::common::hosts;
