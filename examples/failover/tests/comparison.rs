//! Checks that the comparison of the demonstration can fail. `crates/dev/devts-system-tests` runs the
//! demonstration.

#[path = "../src/comparison.rs"]
mod comparison;

use comparison::{Mismatch, compare};

#[test]
fn comparison_reports_missing_changed_and_duplicated_writes() {
    let entry = |id: u64, text: &str| (id, text.to_owned());
    let acknowledged = [entry(1, "a"), entry(2, "b"), entry(3, "c")].into();
    assert_eq!(compare(&acknowledged, &[entry(2, "b"), entry(1, "a"), entry(3, "c"), entry(4, "d")]), None);
    assert_eq!(
        compare(&acknowledged, &[entry(2, "x"), entry(3, "c"), entry(3, "c")]),
        Some(Mismatch { lost: [1, 2].into(), duplicated: [3].into() })
    );
}
