//! Parses a command line in which each option has a value.

use crate::Result;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

pub(crate) struct Flags<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Flags<'a> {
    /// Accepts the options that `help` lists. For `--help`, prints that text and returns `None`.
    pub(crate) fn parse(arguments: &'a [String], help: &str) -> Result<Option<Flags<'a>>> {
        let mut values = BTreeMap::new();
        let mut rest = arguments.iter().map(String::as_str);
        while let Some(flag) = rest.next() {
            if matches!(flag, "--help" | "-h") {
                println!("{help}");
                return Ok(None);
            }
            if !flag.starts_with("--") || !help.contains(&format!("\n{flag} ")) {
                return Err(format!("unknown option {flag}, see --help").into());
            }
            values.insert(flag, rest.next().ok_or_else(|| format!("{flag} requires a value, see --help"))?);
        }
        Ok(Some(Flags(values)))
    }

    pub(crate) fn get<T: FromStr<Err: Display>>(&self, flag: &str) -> Result<Option<T>> {
        self.0.get(flag).map(|text| parse_value(flag, text)).transpose()
    }

    /// Returns the comma-separated values of an option.
    pub(crate) fn list<T: FromStr<Err: Display>>(&self, flag: &str, default: &str) -> Result<Vec<T>> {
        self.0.get(flag).unwrap_or(&default).split(',').map(|text| parse_value(flag, text)).collect()
    }
}

fn parse_value<T: FromStr<Err: Display>>(flag: &str, text: &str) -> Result<T> {
    text.parse().map_err(|error| format!("invalid {flag} {text}: {error}").into())
}
