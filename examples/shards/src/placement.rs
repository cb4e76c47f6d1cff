//! `Placement`: the number of shards, and which of them this instance runs.

use devts::process::variable;
use devts::{Error, Result};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Far more than the tested number. It only catches a slip of the finger.
const MAX_COUNT: usize = 64;

/// The shards of one instance.
#[derive(Debug, PartialEq)]
pub struct Placement {
    /// The number of shards in the whole cluster.
    pub count: usize,
    /// The shards of this instance, each of which is below `count`.
    pub local: BTreeSet<usize>,
}

impl Placement {
    /// Reads `SHARD_COUNT` and `SHARDS`.
    pub fn from_env() -> Result<Placement> {
        let required = |name| variable(name)?.ok_or_else(|| Error::msg(format!("{name} is not set")));
        Placement::parse(&required("SHARD_COUNT")?, &required("SHARDS")?)
    }

    fn parse(count: &str, list: &str) -> Result<Placement> {
        let Ok(count @ 1..=MAX_COUNT) = count.parse() else {
            return Err(Error::msg(format!("SHARD_COUNT is `{count}`, but must be from 1 to {MAX_COUNT}")));
        };
        let mut local = BTreeSet::new();
        for item in list.split(',') {
            local.extend(parse_range(item).filter(|range| *range.end() < count).ok_or_else(|| {
                let last = count - 1;
                Error::msg(format!(
                    "SHARDS is `{list}`, but must list shards from 0 to {last}, as in `0-3,8`"
                ))
            })?);
        }
        Ok(Placement { count, local })
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<usize>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::Placement;

    #[test]
    fn list_has_numbers_and_ranges() {
        let local = |list| Vec::from_iter(Placement::parse("6", list).unwrap().local);
        assert_eq!(local("5, 0-1,1 - 2"), [0, 1, 2, 5]);
        assert_eq!(local("0-5"), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn mistakes_name_their_variable() {
        let error = |count, list| Placement::parse(count, list).unwrap_err().to_string();
        for list in ["6", "1-6", "3-1", "1,", "1 2", "-1", "0-99999999999"] {
            assert!(error("6", list).contains("must list shards from 0 to 5"), "{list}");
        }
        for count in ["0", "65", "six"] {
            assert!(error(count, "0").starts_with("SHARD_COUNT is"), "{count}");
        }
    }
}
