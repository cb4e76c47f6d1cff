//! Checks a key-value store for linearizability: every operation must appear to take effect atomically at
//! some point between its invocation and its response.

mod history;
mod search;
#[cfg(test)]
mod tests;
mod verdict;
mod window;

pub use history::{Comparing, History, Reading, Writing};
pub use verdict::{Action, Linearizability, Operation, Outcome, Violation};
