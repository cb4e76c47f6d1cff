//! Sorts and lists node kinds.

use std::collections::BTreeMap;

/// A type with more names than this is listed with only the first, the last and their number.
const MAX_NAMES: usize = 4;

/// Returns the key of an alphabetical order in which `2` precedes `10`.
pub(crate) fn order(kind: &str) -> Vec<(usize, &[u8])> {
    let pieces = kind.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    pieces.map(|piece| (if piece[0].is_ascii_digit() { piece.len() } else { 0 }, piece)).collect()
}

/// Lists every kind, in the form that `--via` takes.
pub(crate) fn list<'a>(kinds: impl IntoIterator<Item = &'a str>) -> String {
    let mut kinds = Vec::from_iter(kinds);
    kinds.sort_by_key(|kind| order(kind));
    kinds.join(", ")
}

/// Like [`list`], but short enough for a table even if a store has many shards.
pub(crate) fn abridge<'a>(kinds: impl IntoIterator<Item = &'a str>) -> String {
    let mut by_type = BTreeMap::<&str, Vec<&str>>::new();
    for kind in kinds {
        by_type.entry(kind.split_once('#').map_or(kind, |(base, _)| base)).or_default().push(kind);
    }
    let describe = |mut kinds: Vec<&str>| {
        kinds.sort_by_key(|kind| order(kind));
        match kinds[..] {
            [first, .., last] if kinds.len() > MAX_NAMES => {
                format!("{first}, ..#{} ({} names)", last.split_once('#').unwrap_or_default().1, kinds.len())
            }
            _ => kinds.join(", "),
        }
    };
    by_type.into_values().map(describe).collect::<Vec<_>>().join(", ")
}
