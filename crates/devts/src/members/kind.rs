//! The kind of a node that was joined under a name, such as `counter#likes`.
//!
//! The name travels as part of the kind. Everything that is limited to one kind, such as state transfer, the
//! ownership of keys and the check of a data directory, therefore separates named nodes too.

const SEPARATOR: char = '#';

/// Returns the kind of a node whose type has the kind `base`, and that is joined under `name`.
pub(crate) fn named(base: &str, name: &str) -> String {
    format!("{base}{SEPARATOR}{name}")
}

/// Returns whether `name` can name a node. The characters are safe in a path and in a shell.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Splits a kind into the kind of the node's type, and its name if it has one.
pub(crate) fn split(kind: &str) -> (&str, Option<&str>) {
    match kind.rsplit_once(SEPARATOR) {
        Some((base, name)) if is_valid_name(name) => (base, Some(name)),
        _ => (kind, None),
    }
}
