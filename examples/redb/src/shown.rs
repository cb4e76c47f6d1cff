//! Compares the programs in `examples` with the documentation that shows them.

/// Returns a program without the line that only an example needs.
pub(crate) fn code(source: &str) -> String {
    source.split_inclusive('\n').filter(|line| !line.contains("devts_example_runtime")).collect()
}
