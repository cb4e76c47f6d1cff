//! Parses `DEVTS_SKIP`: the ids of the commands that the stores of this process must not apply.

use crate::config::ConfigError;
use crate::text::secret::{HIDDEN, looks_secret};

pub(crate) const SKIP: &str = "DEVTS_SKIP";
pub(crate) const FORMAT: &str = "ids of 16 hexadecimal digits from the error of a store, separated by commas";

/// Reads the variable for a node that is configured in code. An operator needs the setting when the program
/// cannot start, so it must work without a new binary.
pub(crate) fn from_env() -> Result<Vec<u64>, ConfigError> {
    let list = std::env::var_os(SKIP).unwrap_or_default();
    parse(&list.to_string_lossy()).map_err(|text| {
        let text = if looks_secret(text) { HIDDEN } else { text };
        ConfigError { field: SKIP.into(), must: format!("{FORMAT}, and it contains {text:?}") }
    })
}

/// Appends the ids that are not listed yet.
pub(crate) fn add(list: &mut Vec<u64>, ids: impl IntoIterator<Item = u64>) {
    for id in ids {
        if !list.contains(&id) {
            list.push(id);
        }
    }
}

/// Fails with the first item that is no id. An id needs all of its digits, so that a truncated one or the
/// index of a command is not taken for one.
pub(crate) fn parse(list: &str) -> Result<Vec<u64>, &str> {
    let items = list.split(|letter: char| letter.is_whitespace() || ",\"'".contains(letter));
    let has_digits = |item: &str| item.len() == 16 && item.bytes().all(|digit| digit.is_ascii_hexdigit());
    let parse_id = |item| u64::from_str_radix(item, 16).ok().filter(|_| has_digits(item)).ok_or(item);
    items.filter(|item| !item.is_empty()).map(parse_id).collect()
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn ids_are_read_as_people_list_them() {
        assert_eq!(parse(""), Ok(vec![]));
        assert_eq!(parse("\"00000000000000ff, 0000000000000A00,\"\r"), Ok(vec![0xff, 0xa00]));
    }

    #[test]
    fn index_and_truncated_id_are_refused() {
        for item in ["4711", "00000000000000f", "+00000000000000f", "true"] {
            assert_eq!(parse(item), Err(item));
        }
    }
}
