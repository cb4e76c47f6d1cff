//! Tokenizes a line of a plan and parses numbers, durations and machine names. Suggests corrections for
//! misspelt keywords.

use std::fmt;
use std::time::Duration;

use super::print::PlanDuration;
use crate::fault::{FaultError, MAX_DURATION, MachineId, Nodes};

/// The reason why a line is invalid. Its `Display` output includes a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Reason {
    /// The line ends too early.
    Missing { what: String },
    /// A word is not valid at this position.
    UnknownWord { word: String, known: Vec<String> },
    /// The line has extra words at its end.
    LeftOver { word: String },
    /// A word is not a valid machine name.
    NotANode { word: String },
    /// A word is not a valid duration.
    NotATime { word: String },
    /// A word is not a number, or the number is out of range.
    NotANumber {
        word: String,
        /// The allowed range, inclusive.
        range: (u64, u64),
    },
    /// The line has an earlier time than the line above it.
    Backwards {
        at: Duration,
        /// The time of the line above.
        before: Duration,
    },
    /// The line is well-formed, but the fault is invalid.
    Fault(FaultError),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Missing { what } => write!(f, "the line ends too early: add {what}"),
            Reason::UnknownWord { word, known } => unknown_word(f, word, known),
            Reason::LeftOver { word } => write!(f, "the line should end before `{word}`: remove the rest"),
            Reason::NotANode { word } => {
                write!(f, "`{word}` is not a machine: write n1, n2 and so on")
            }
            Reason::NotATime { word } => {
                write!(f, "`{word}` is not a time: write 250ms, 10s, 1.5s, 5m, 1h or 1m30s, up to a year")
            }
            Reason::NotANumber { word, range: (least, most) } => {
                write!(f, "`{word}` is out of range: write a number from {least} to {most}")
            }
            Reason::Backwards { at, before } => {
                let at = PlanDuration(*at);
                let before = PlanDuration(*before);
                write!(f, "{at} is before {before} in the line above: sort the lines by time")
            }
            Reason::Fault(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for Reason {}

impl From<FaultError> for Reason {
    fn from(error: FaultError) -> Reason {
        Reason::Fault(error)
    }
}

fn unknown_word(f: &mut fmt::Formatter<'_>, word: &str, known: &[String]) -> fmt::Result {
    write!(f, "`{word}` is not known here: ")?;
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    match (nearest(word, &known), known.as_slice()) {
        (Some(near), _) => write!(f, "did you mean `{near}`?"),
        (None, [only]) => write!(f, "it should be `{only}`"),
        (None, all) => write!(f, "it should be one of {}", all.join(", ")),
    }
}

/// A cursor over the words of one line, excluding its comment.
#[derive(Clone, Debug)]
pub(crate) struct Words<'a> {
    words: Vec<&'a str>,
    next: usize,
}

impl<'a> Words<'a> {
    /// Splits a line into words, up to a `#`.
    pub(crate) fn of(line: &'a str) -> Words<'a> {
        let (text, _comment) = line.split_once('#').unwrap_or((line, ""));
        Words { words: text.split_whitespace().collect(), next: 0 }
    }

    /// Returns the next word without consuming it.
    pub(crate) fn peek(&self) -> Option<&'a str> {
        self.words.get(self.next).copied()
    }

    /// Consumes the next word. `what` describes the expected word for the error message.
    pub(crate) fn take(&mut self, what: &str) -> Result<&'a str, Reason> {
        let word = self.peek().ok_or_else(|| Reason::Missing { what: what.to_owned() })?;
        self.next += 1;
        Ok(word)
    }

    /// Consumes the next word and returns `true` if it equals `word`.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        let found = self.peek() == Some(word);
        self.next += usize::from(found);
        found
    }

    /// Consumes the next word, which must match one of `known`, ignoring case.
    pub(crate) fn one_of(&mut self, known: &[&'static str]) -> Result<&'static str, Reason> {
        let what = known.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(" or ");
        let word = self.take(&what)?;
        let found = known.iter().copied().find(|candidate| candidate.eq_ignore_ascii_case(word));
        found.ok_or_else(|| unknown(word, known))
    }

    /// Fails if there are more words.
    pub(crate) fn end(&self) -> Result<(), Reason> {
        self.peek().map_or(Ok(()), |word| Err(Reason::LeftOver { word: word.to_owned() }))
    }

    /// Parses a duration such as `1m30s`.
    pub(crate) fn time(&mut self, what: &str) -> Result<Duration, Reason> {
        let word = self.take(what)?;
        time(word).ok_or_else(|| Reason::NotATime { word: word.to_owned() })
    }

    /// Parses an integer in the inclusive `range`.
    pub(crate) fn number(&mut self, what: &str, range: (u64, u64)) -> Result<u64, Reason> {
        let word = self.take(what)?;
        number(word, word, range)
    }

    /// Parses a percentage such as `20%` in the inclusive `range`.
    pub(crate) fn percent(&mut self, range: (u64, u64)) -> Result<u64, Reason> {
        let word = self.take("a percentage, such as 20%")?;
        number(word.strip_suffix('%').unwrap_or("without its sign"), word, range)
    }

    /// Parses one machine name.
    pub(crate) fn node(&mut self, machines: usize) -> Result<MachineId, Reason> {
        node(self.take("a machine, such as n1")?, machines)
    }

    /// Parses a set of machines: `n1`, `n1,n3`, `n2..n5` or `all`.
    pub(crate) fn nodes(&mut self, machines: usize) -> Result<Nodes, Reason> {
        if self.accept("all") {
            return Ok(Nodes::all(machines));
        }
        let mut ids = Vec::new();
        loop {
            let word = self.take("machines, such as n1,n2")?;
            for part in word.split(',').filter(|part| !part.is_empty()) {
                ids.extend(span(part, machines)?.map(MachineId));
            }
            let continues = word.ends_with(',') || self.peek().is_some_and(|next| next.starts_with(','));
            if !continues {
                break;
            }
        }
        match ids.is_empty() {
            true => Err(Reason::Missing { what: "machines, such as n1,n2".to_owned() }),
            false => Ok(ids.into()),
        }
    }
}

/// Builds the error for a word that is not in `known`.
pub(crate) fn unknown(word: &str, known: &[&str]) -> Reason {
    Reason::UnknownWord { word: word.to_owned(), known: known.iter().map(|&word| word.to_owned()).collect() }
}

fn number(digits: &str, word: &str, range: (u64, u64)) -> Result<u64, Reason> {
    let refused = || Reason::NotANumber { word: word.to_owned(), range };
    let value = digits.parse::<u64>().map_err(|_| refused())?;
    if (range.0..=range.1).contains(&value) { Ok(value) } else { Err(refused()) }
}

fn node(word: &str, machines: usize) -> Result<MachineId, Reason> {
    let digits = word.strip_prefix('n').filter(|digits| digits.bytes().all(|b| b.is_ascii_digit()));
    let named = digits.and_then(|digits| digits.parse::<usize>().ok()).and_then(|n| n.checked_sub(1));
    let node = MachineId(named.ok_or_else(|| Reason::NotANode { word: word.to_owned() })?);
    if node.0 < machines { Ok(node) } else { Err(FaultError::UnknownNode { node, machines }.into()) }
}

/// Parses `n3` or `n3..n6` into a range of machine indexes.
fn span(word: &str, machines: usize) -> Result<std::ops::RangeInclusive<usize>, Reason> {
    let (first, last) = word.split_once("..").unwrap_or((word, word));
    let first = node(first, machines)?.0;
    let last = node(last, machines)?.0;
    if first <= last { Ok(first..=last) } else { Err(Reason::NotANode { word: word.to_owned() }) }
}

/// The units of time in nanoseconds.
const UNITS: [(&str, u64); 7] = [
    ("ns", 1),
    ("us", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
];

/// Parses a duration such as `250ms`, `1.5s` or `1m30s`. Returns `None` if it is malformed or longer than a
/// year.
pub(crate) fn time(word: &str) -> Option<Duration> {
    let mut rest = word;
    let mut nanos: u64 = 0;
    while !rest.is_empty() {
        let (amount, after) = split_where(rest, |c| !(c.is_ascii_digit() || c == '.'));
        let (name, after) = split_where(after, |c| !c.is_ascii_alphabetic());
        let (_, unit) = UNITS.iter().find(|(known, _)| *known == name)?;
        nanos = nanos.checked_add(amount_of(amount, *unit)?)?;
        rest = after;
    }
    let time = Duration::from_nanos(nanos);
    (!word.is_empty() && time <= MAX_DURATION).then_some(time)
}

fn split_where(text: &str, ends: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(ends).unwrap_or(text.len()))
}

/// Multiplies a decimal such as `1.5` by `unit`. Returns `None` unless the result is a whole number of
/// nanoseconds.
fn amount_of(text: &str, unit: u64) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let whole = whole.parse::<u64>().ok()?.checked_mul(unit)?;
    let scale = 10_u64.checked_pow(u32::try_from(part.len()).ok()?)?;
    let part = part.parse::<u64>().ok()?.checked_mul(unit)?;
    if part % scale == 0 { whole.checked_add(part / scale) } else { None }
}

/// Returns the closest word in `known`, provided that the edit distance is at most two and at most a third of
/// that word's length.
pub(crate) fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    let word = word.to_lowercase();
    let wrong = |candidate: &str| strsim::osa_distance(&word, &candidate.to_lowercase());
    let near = known.iter().copied().min_by_key(|candidate| wrong(candidate))?;
    let allowed = near.chars().count().div_ceil(3).min(2);
    (wrong(near) <= allowed).then_some(near)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_exactly() {
        let ms = Duration::from_millis;
        let good = [
            ("250ms", ms(250)),
            ("10s", ms(10_000)),
            ("1.5s", ms(1_500)),
            ("0.001s", ms(1)),
            ("1m30s", ms(90_000)),
            ("2h0.5m", ms(7_230_000)),
            ("7ns", Duration::from_nanos(7)),
            ("0s", ms(0)),
            ("1d", ms(86_400_000)),
        ];
        for (text, expected) in good {
            assert_eq!(time(text), Some(expected), "{text}");
        }
        for bad in [
            "",
            "10",
            "s",
            "1.s",
            ".5s",
            "1,5s",
            "-1s",
            "1S",
            "1.5ns",
            "10 s",
            "367d",
            "99999999999999999999s",
        ] {
            assert_eq!(time(bad), None, "{bad}");
        }
    }

    #[test]
    fn machine_lists_and_ranges_are_parsed() {
        let nodes = |text| Words::of(text).nodes(5).map(|nodes| nodes.to_string());
        assert_eq!(nodes("n3,n1"), Ok("n1,n3".to_owned()));
        assert_eq!(nodes("n1, n2 ,n4"), Ok("n1,n2,n4".to_owned()));
        assert_eq!(nodes("n2..n4,n1"), Ok("n1,n2,n3,n4".to_owned()));
        assert_eq!(nodes("all"), Ok("n1,n2,n3,n4,n5".to_owned()));
        for bad in ["", ",", "n", "n0", "n6", "n+1", "1", "n1,", "n4..n2", "n1..", "n99999999999999999999"] {
            assert!(nodes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn similar_words_are_suggested() {
        let known = ["kill", "start", "pause", "heal"];
        assert_eq!(nearest("strat", &known), Some("start"));
        assert_eq!(nearest("kil", &known), Some("kill"));
        assert_eq!(nearest("paws", &known), Some("pause"));
        assert_eq!(nearest("explode", &known), None);
        assert_eq!(nearest("x", &[]), None);
    }

    #[test]
    fn out_of_range_numbers_are_rejected() {
        assert_eq!(Words::of("20%").percent((1, 100)), Ok(20));
        for bad in ["20", "0%", "101%", "%", "x%"] {
            assert!(Words::of(bad).percent((1, 100)).is_err(), "{bad}");
        }
        assert_eq!(Words::of("7").number("a number", (0, 7)), Ok(7));
        assert!(Words::of("8").number("a number", (0, 7)).is_err());
    }

    #[test]
    fn parse_errors_suggest_a_fix() {
        let mut words = Words::of("at # now");
        assert!(words.accept("at"));
        assert_eq!(words.time("a time").unwrap_err().to_string(), "the line ends too early: add a time");
        let off = Words::of("of").one_of(&["off"]).unwrap_err().to_string();
        assert_eq!(off, "`of` is not known here: did you mean `off`?");
        let only = Words::of("elephant").one_of(&["off"]).unwrap_err().to_string();
        assert_eq!(only, "`elephant` is not known here: it should be `off`");
        let several = Words::of("elephant").one_of(&["from", "to"]).unwrap_err().to_string();
        assert_eq!(several, "`elephant` is not known here: it should be one of from, to");
        assert_eq!(
            Words::of("x").end().unwrap_err().to_string(),
            "the line should end before `x`: remove the rest"
        );
    }
}
