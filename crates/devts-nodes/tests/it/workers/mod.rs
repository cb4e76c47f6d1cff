//! Running jobs: instances without workers, retries, throttling, fan-outs, blocking code, and warnings.

mod blocking;
mod model;
mod reserve;
mod retries;
mod throttling;
mod upkeep;
mod warnings;

use crate::common::hosts;
