//! Sorts and lists node kinds.

use std::collections::BTreeMap;

/// A type with more names than this is abridged.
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
    by_type.into_values().map(abridge_names).collect::<Vec<_>>().join(", ")
}

/// Names the type only once if it has many names, and shortens a sequence of numbers to its ends.
fn abridge_names(mut kinds: Vec<&str>) -> String {
    if kinds.len() <= MAX_NAMES {
        return list(kinds);
    }
    kinds.sort_by_key(|kind| order(kind));
    let names = Vec::from_iter(kinds.iter().map(|kind| kind.split_once('#').unwrap_or_default().1));
    match names.windows(2).all(|pair| successor(pair[0]).is_some_and(|next| next == pair[1])) {
        true => format!("{} to #{}", kinds[0], names[names.len() - 1]),
        false => format!("{}, #{}", kinds[0], names[1..].join(", #")),
    }
}

/// Increments the number with which `name` starts.
fn successor(name: &str) -> Option<String> {
    let suffix = name.trim_start_matches(|c: char| c.is_ascii_digit());
    let number: u64 = name.strip_suffix(suffix)?.parse().ok()?;
    Some(format!("{}{suffix}", number.checked_add(1)?))
}

#[cfg(test)]
mod tests {
    use super::abridge;

    #[test]
    fn only_a_sequence_without_gaps_becomes_a_range() {
        let of = |numbers: &[u32]| {
            let kinds = Vec::from_iter(numbers.iter().map(|number| format!("db#{number}-of-12")));
            abridge(kinds.iter().map(String::as_str).chain(["kv"]))
        };
        assert_eq!(of(&[10, 9]), "db#9-of-12, db#10-of-12, kv");
        assert_eq!(of(&[10, 11, 7, 8, 9]), "db#7-of-12 to #11-of-12, kv");
        assert_eq!(of(&[0, 1, 2, 3, 11]), "db#0-of-12, #1-of-12, #2-of-12, #3-of-12, #11-of-12, kv");
    }

    #[test]
    fn names_that_differ_in_more_than_their_number_are_all_listed() {
        let kinds = ["db#1-eu", "db#2-us", "db#3-eu", "db#4-ap", "db#5-eu"];
        assert_eq!(abridge(kinds), "db#1-eu, #2-us, #3-eu, #4-ap, #5-eu");
    }
}
