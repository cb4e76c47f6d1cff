//! The state machine of the example, which the example `shards` runs too.

mod backend;
#[cfg(test)]
mod damage;
pub mod machine;
