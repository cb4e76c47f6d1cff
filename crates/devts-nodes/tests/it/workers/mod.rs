//! Running jobs: instances without workers, retries, throttling, fan-outs, blocking code, and warnings.

mod blocking;
mod children;
mod hosts;
mod model;
mod reserve;
mod retries;
mod rounds;
mod throttling;
mod upkeep;
mod warnings;
