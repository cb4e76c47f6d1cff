//! What exists only for programs that were written against 0.1.0 or 0.1.1.

mod names;
#[deprecated(note = "write the scenario as a test on `devts::sim`, with its faults in a `Plan`")]
pub mod story;

#[expect(deprecated, reason = "the former name is still public")]
pub use names::Verdict;
