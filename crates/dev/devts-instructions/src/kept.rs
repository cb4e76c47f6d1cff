//! Reads and writes `kept.md`, and compares a count with its reference and its baseline.

use devts::{Error, Result};
use std::fmt;
use std::str::FromStr;

/// The factor by which a count may exceed its reference or its baseline.
const TOLERANCE: f64 = 1.03;
const HEADER: &str = "| one | reference | baseline |\n|---|---:|---:|\n";

/// The contents of the file.
pub(crate) struct Kept {
    rows: Vec<Row>,
    /// The text below the table, which names the compiler.
    notes: String,
}

/// The recorded counts of one workload.
pub(crate) struct Row {
    name: String,
    /// The count of a fixed commit. It is private, so that updating the baseline cannot hide an increase.
    reference: f64,
    pub(crate) baseline: f64,
}

impl Kept {
    /// Returns whether the counts were recorded with this compiler.
    pub(crate) fn is_from(&self, rustc: &str) -> bool {
        self.notes.lines().any(|line| line == rustc)
    }

    pub(crate) fn row(&mut self, name: &str) -> Result<&mut Row> {
        let row = self.rows.iter_mut().find(|row| row.name == name);
        row.ok_or_else(|| Error::msg(format!("kept.md has no counts for `{name}`: add a row")))
    }
}

impl Row {
    /// Shows the distance from the reference, which is worth knowing before it exceeds the tolerance.
    pub(crate) fn describe(&self, now: f64) -> String {
        let Row { name, reference, baseline } = self;
        let percent = (now / reference - 1.0) * 100.0;
        format!("{name}: {now} now, {percent:+.1} % from the reference of {reference}, baseline {baseline}")
    }

    /// Describes the limit that `now` exceeds, if any.
    pub(crate) fn regression(&self, now: f64) -> Option<String> {
        let Row { name, reference, baseline } = self;
        let limit = if now > reference * TOLERANCE {
            format!("the reference of {reference}. Find the cause: `--write` does not move the reference")
        } else if now > baseline * TOLERANCE {
            format!("the baseline of {baseline}. If that is intended, run with `--write`")
        } else {
            return None;
        };
        Some(format!("{name}: {now}, up from {limit}"))
    }
}

impl FromStr for Kept {
    type Err = Error;

    fn from_str(text: &str) -> Result<Kept> {
        let parts = text.strip_prefix(HEADER).and_then(|rest| rest.split_once("\n\n"));
        let (table, notes) = parts.ok_or_else(|| Error::msg("kept.md does not start with its table"))?;
        let rows = table.lines().map(|line| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["", name, reference, baseline, ""] => {
                Ok(Row { name: name.to_owned(), reference: reference.parse()?, baseline: baseline.parse()? })
            }
            _ => Err(Error::msg(format!("kept.md has a row without three cells: {line}"))),
        });
        Ok(Kept { rows: rows.collect::<Result<_>>()?, notes: notes.to_owned() })
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEADER)?;
        for Row { name, reference, baseline } in &self.rows {
            writeln!(f, "| {name} | {reference} | {baseline} |")?;
        }
        write!(f, "\n{}", self.notes)
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADER, Kept};

    /// Returns whether `now` passes after the baselines have been written one after another.
    fn passes(baselines: &[f64], now: f64) -> bool {
        let mut kept: Kept = format!("{HEADER}| event | 100 | 100 |\n\nrustc 1\n").parse().unwrap();
        for baseline in baselines {
            kept.row("event").unwrap().baseline = *baseline;
            kept = kept.to_string().parse().unwrap();
        }
        kept.row("event").unwrap().regression(now).is_none()
    }

    #[test]
    fn small_increases_fail_once_they_add_up() {
        assert!(passes(&[], 102.0));
        assert!(!passes(&[102.0], 104.0));
        assert!(!passes(&[102.0, 104.0], 104.0));
    }

    #[test]
    fn losing_an_improvement_fails() {
        assert!(passes(&[80.0], 82.0));
        assert!(!passes(&[80.0], 90.0));
    }

    #[test]
    fn writing_preserves_the_file() {
        let text = include_str!("kept.md");
        assert_eq!(text.parse::<Kept>().unwrap().to_string(), text);
    }
}
