//! Makes the `Debug` text of a reply independent of the iteration order of its maps and sets.

use std::fmt::Debug;

const SEPARATOR: &str = ", ";

/// The text after an opening bracket.
struct Group {
    /// The position of each entry in the result.
    entries: Vec<usize>,
    is_map_or_set: bool,
}

/// Formats a value with the entries of each map and set in sorted order.
pub(super) fn sorted_debug(value: &dyn Debug) -> String {
    let text = format!("{value:?}");
    let mut sorted = String::with_capacity(text.len());
    let mut groups = Vec::<Group>::new();
    let mut rest = &text[..];
    while let Some(token) = first_token(rest) {
        rest = &rest[token.len()..];
        match token {
            "(" | "[" | "{" => {
                // The fields of a struct follow a space.
                let is_map_or_set = token == "{" && !rest.starts_with(' ');
                groups.push(Group { entries: vec![sorted.len() + 1], is_map_or_set });
            }
            SEPARATOR => {
                if let Some(group) = groups.last_mut() {
                    group.entries.push(sorted.len() + SEPARATOR.len());
                }
            }
            ")" | "]" | "}" => {
                if let Some(group) = groups.pop().filter(|group| group.is_map_or_set) {
                    sort_entries(&mut sorted, &group.entries);
                }
            }
            _ => {}
        }
        sorted.push_str(token);
    }
    sorted
}

/// Returns a separator, a quoted string, a quoted ASCII character, or else a single character.
fn first_token(text: &str) -> Option<&str> {
    let len = match text.as_bytes() {
        [b',', b' ', ..] => SEPARATOR.len(),
        [b'\'', _, b'\'', ..] => 3,
        [b'"', contents @ ..] => {
            let mut is_escaped = false;
            let end = contents.iter().position(|byte| {
                let is_end = *byte == b'"' && !is_escaped;
                is_escaped = *byte == b'\\' && !is_escaped;
                is_end
            });
            end.map_or(text.len(), |end| end + 2)
        }
        _ => text.chars().next()?.len_utf8(),
    };
    Some(&text[..len])
}

/// Sorts the entries at the end of `text`, which start at these positions.
fn sort_entries(text: &mut String, starts: &[usize]) {
    let ends = starts[1..].iter().map(|next| next - SEPARATOR.len()).chain([text.len()]);
    let mut entries = Vec::from_iter(starts.iter().zip(ends).map(|(start, end)| &text[*start..end]));
    entries.sort_unstable();
    let sorted = entries.join(SEPARATOR);
    text.replace_range(starts[0].., &sorted);
}

#[cfg(test)]
mod tests {
    use super::sorted_debug;

    #[test]
    fn only_the_entries_of_maps_and_sets_are_sorted() {
        for (text, expected) in [
            ("Some({2: [4, 3], 1: {'}', ','}})", "Some({1: {',', '}'}, 2: [4, 3]})"),
            (r#"Pair { b: {"ä, \"}\\", "a"}, a: {} }"#, r#"Pair { b: {"a", "ä, \"}\\"}, a: {} }"#),
            (r#"}, {b, a "open"#, r#"}, {b, a "open"#),
        ] {
            assert_eq!(sorted_debug(&format_args!("{text}")), expected);
        }
    }
}
