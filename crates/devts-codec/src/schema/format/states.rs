//! The schema texts of states with aliases, which builds before 0.1.0 did not record.

use crate::schema::layout::Layout;

/// Combines the two schema texts of a state type that has aliases into `!<T#>:U`. `T` is the current text,
/// which records aliases, and `U` is the legacy text, which treats them as separate variants. `U` is needed
/// for the states that builds before 0.1.0 have stored.
pub(in crate::schema) fn with_aliases(by_name: &str, expected_legacy: &str) -> String {
    format!("!<{by_name}#>:{expected_legacy}")
}

/// Splits a state schema into the text with aliases and the text that builds before 0.1.0 have stored.
pub(in crate::schema) fn state_texts(schema: &str) -> (&str, &str) {
    schema.strip_prefix("!<").and_then(|rest| rest.split_once("#>:")).unwrap_or((schema, schema))
}

/// Parses the schema that a state was written with and the schema that it is restored with, choosing the
/// variant of each text that makes them comparable.
///
/// A state written by a build before 0.1.0 may match only the legacy text, which does not record aliases.
/// Such a state is recognized by its `!` marks, because builds before 0.1.0 failed to trace most enums with
/// aliases.
pub(in crate::schema) fn comparable(written: &str, expected: &str) -> (Layout, Layout) {
    let ((written, written_legacy), (expected, expected_legacy)) =
        (state_texts(written), state_texts(expected));
    let agree = |(written, expected): &(Layout, Layout)| written.misread_as(expected).is_none();
    let marks = |schema: &str| schema.matches('!').count();
    let by_name = (Layout::parse(written), Layout::parse(expected));
    if written != written_legacy || marks(written) < marks(expected_legacy) || agree(&by_name) {
        return by_name;
    }
    Some((Layout::parse(written), Layout::parse(expected_legacy))).filter(agree).unwrap_or(by_name)
}
