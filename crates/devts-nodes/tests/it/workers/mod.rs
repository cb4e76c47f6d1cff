//! Running jobs: instances without workers, retries, blocking code, and the warnings about stuck work.

mod blocking;
mod hosts;
mod retries;
mod upkeep;
mod warnings;
