//! Parses the command line of a subcommand, as its help text describes it.

use crate::Result;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

pub(crate) struct Subcommand {
    pub(crate) name: &'static str,
    /// The positional arguments, such as `DIRECTORY [MIB]`. With `..`, the last one may be repeated.
    pub(crate) arguments: &'static str,
    /// A summary line, and a line for each option. An option has a value if only one space follows its name.
    pub(crate) help: &'static str,
    pub(crate) run: fn(&Flags) -> Result,
}

impl Subcommand {
    /// A subcommand with which a benchmark starts its own processes. It has no help, and is not listed.
    pub(crate) const fn member(name: &'static str, run: fn(&Flags) -> Result) -> Subcommand {
        Subcommand { name, arguments: "[SETUP]", help: "", run }
    }

    pub(crate) fn usage(&self) -> String {
        let words = ["devts-bench", self.name, self.arguments].into_iter().filter(|word| !word.is_empty());
        format!("{}: {}", Vec::from_iter(words).join(" "), self.help)
    }

    pub(crate) fn parse(&self, words: &[String]) -> Result<Flags> {
        let mut values = BTreeMap::<String, String>::new();
        let mut names =
            self.arguments.split_whitespace().map(|name| name.trim_matches(['[', ']'])).peekable();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if word.starts_with('-') {
                let line = self.help.lines().find_map(|line| line.strip_prefix(word)?.strip_prefix(' '));
                let value = match line.ok_or_else(|| format!("unknown option {word}, see --help"))? {
                    line if line.starts_with(' ') => "",
                    _ => words.next().ok_or_else(|| format!("{word} requires a value, see --help"))?,
                };
                values.insert(word.clone(), value.into());
            } else if let Some(name) = names.peek().and_then(|name| name.strip_suffix("..")) {
                values.entry(name.into()).and_modify(|list| list.push(',')).or_default().push_str(word);
            } else {
                let name = names.next().ok_or_else(|| format!("unexpected argument {word}, see --help"))?;
                values.insert(name.into(), word.clone());
            }
        }
        Ok(Flags(values))
    }
}

/// The values of the options and the positional arguments, by their names in the help.
pub(crate) struct Flags(BTreeMap<String, String>);

impl Flags {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn get<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>> {
        self.0.get(name).map(|text| parse_value(name, text)).transpose()
    }

    pub(crate) fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T> {
        self.get(name)?.ok_or_else(|| format!("{name} is missing, see --help").into())
    }

    /// Returns the comma-separated values of an option, or those of a repeated argument.
    pub(crate) fn list<T: FromStr<Err: Display>>(&self, name: &str, default: &str) -> Result<Vec<T>> {
        let text = self.0.get(name).map_or(default, String::as_str);
        text.split(',').map(|text| parse_value(name, text)).collect()
    }
}

fn parse_value<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T> {
    text.parse().map_err(|error| format!("invalid {name} {text}: {error}").into())
}
