//! Parses the text format of plans, line by line.

use std::fmt;

use super::words::{Reason, Words, unknown};
use super::{Plan, Step};
use crate::fault::{Fault, FaultError, MAX_PER_MILLE, Nodes};

/// The keywords that introduce a fault.
pub(crate) const VERBS: [&str; 15] = [
    "cut", "heal", "mend", "slow", "lose", "reset", "kill", "power", "start", "pause", "starve", "clock",
    "wall", "disk", "flap",
];

/// The error returned by [`Plan::parse`] for an invalid line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The text of the line.
    pub text: String,
    /// Why the line is invalid.
    pub reason: Reason,
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: `{}`: {}", self.line, self.text, self.reason)
    }
}

impl std::error::Error for PlanError {}

/// Parses a plan. Skips empty lines and comments, and ignores case.
pub(super) fn plan(text: &str, machines: usize) -> Result<Plan, PlanError> {
    let mut plan = Plan::new();
    for (above, line) in lines(text).enumerate() {
        let refused = |reason| PlanError { line: above + 1, text: line.trim().to_owned(), reason };
        let lower = line.to_ascii_lowercase();
        let mut words = Words::of(&lower);
        if words.peek().is_none() {
            continue;
        }
        let steps = parse_step(&mut words, machines).map_err(refused)?;
        let before = plan.steps.last().map_or_else(Default::default, |step| step.at);
        if let Some(step) = steps.iter().find(|step| step.at < before) {
            return Err(refused(Reason::Backwards { at: step.at, before }));
        }
        plan.steps.extend(steps);
    }
    Ok(plan)
}

/// Splits a text into lines, stripping the byte-order mark that some editors add.
pub(crate) fn lines(text: &str) -> std::str::Lines<'_> {
    text.strip_prefix('\u{feff}').unwrap_or(text).lines()
}

/// Parses `at TIME FAULT`. `cut ring` and `cut chain` expand to several steps.
pub(crate) fn parse_step(words: &mut Words<'_>, machines: usize) -> Result<Vec<Step>, Reason> {
    words.one_of(&["at"])?;
    let at = words.time("a time, such as 10s")?;
    let faults = parse_fault(words, machines)?;
    Ok(faults.into_iter().map(|fault| Step { at, fault }).collect())
}

/// Parses `FAULT` and validates it for a world with the given number of machines.
pub(crate) fn parse_fault(words: &mut Words<'_>, machines: usize) -> Result<Vec<Fault>, Reason> {
    let faults = fault(words, machines)?;
    words.end()?;
    faults.iter().try_for_each(|fault| fault.check(machines))?;
    Ok(faults)
}

fn fault(words: &mut Words<'_>, machines: usize) -> Result<Vec<Fault>, Reason> {
    let verb = words.take("a fault, such as `cut` or `kill`")?;
    let fault = match verb {
        "cut" if words.accept("ring") => return check_machine_count(Fault::ring(machines), machines, 4),
        "cut" if words.accept("chain") => return check_machine_count(Fault::chain(machines), machines, 3),
        "cut" => sides(words, machines).map(|Sides { from, to, both }| Fault::Cut { from, to, both }),
        "heal" => Ok(Fault::Heal),
        "mend" => sides(words, machines).map(|Sides { from, to, both }| Fault::Mend { from, to, both }),
        "slow" => slow(words, machines),
        "lose" => lose(words, machines),
        "reset" => symmetric_sides(words, machines).map(|(from, to)| Fault::Reset { from, to }),
        "kill" => words.node(machines).map(Fault::kill),
        "power" => words.one_of(&["off"]).and_then(|_| words.node(machines)).map(Fault::power_off),
        "start" => words.node(machines).map(Fault::start),
        "pause" => pause(words, machines),
        "starve" => starve(words, machines),
        "clock" => clock(words, machines),
        "wall" => wall(words, machines),
        "disk" => disk(words, machines),
        "flap" => flap(words, machines),
        _ => Err(unknown(verb, &VERBS)),
    };
    fault.map(|fault| vec![fault])
}

fn check_machine_count(cuts: Vec<Fault>, machines: usize, least: usize) -> Result<Vec<Fault>, Reason> {
    if cuts.is_empty() { Err(FaultError::TooFew { machines, least }.into()) } else { Ok(cuts) }
}

/// The two sides of a network fault.
struct Sides {
    from: Nodes,
    to: Nodes,
    /// Whether the fault affects both directions.
    both: bool,
}

/// Parses `A from B` (both directions) or `A to B` (one direction).
fn sides(words: &mut Words<'_>, machines: usize) -> Result<Sides, Reason> {
    let a = words.nodes(machines)?;
    let both = words.one_of(&["from", "to"])? == "from";
    let b = other_side(words, &a, machines)?;
    Ok(Sides { from: a, to: b, both })
}

/// Parses `A from B` for a fault that is always symmetric.
fn symmetric_sides(words: &mut Words<'_>, machines: usize) -> Result<(Nodes, Nodes), Reason> {
    let a = words.nodes(machines)?;
    words.one_of(&["from"])?;
    let b = other_side(words, &a, machines)?;
    Ok((a, b))
}

fn other_side(words: &mut Words<'_>, a: &Nodes, machines: usize) -> Result<Nodes, Reason> {
    if words.accept("others") { Ok(a.others(machines)) } else { words.nodes(machines) }
}

fn slow(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let Sides { from, to, both } = sides(words, machines)?;
    words.one_of(&["latency"])?;
    let latency = words.time("the latency, such as 50ms")?;
    let jitter =
        if words.accept("jitter") { words.time("the jitter, such as 10ms")? } else { Default::default() };
    let rate = if words.accept("rate") {
        Some(words.number("the rate in bytes per second", (1, u64::MAX))?)
    } else {
        None
    };
    if let Some(word) = words.peek() {
        return Err(unknown(word, &["jitter", "rate"]));
    }
    Ok(Fault::Slow { from, to, both, latency, jitter, rate })
}

fn lose(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let percent = u8::try_from(words.percent((1, 100))?).expect("the value was range-checked");
    let Sides { from, to, both } = sides(words, machines)?;
    Ok(Fault::Lose { from, to, both, percent })
}

fn pause(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let node = words.node(machines)?;
    words.one_of(&["for"])?;
    Ok(Fault::pause(node, words.time("a duration, such as 20s")?))
}

fn starve(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let node = words.node(machines)?;
    words.one_of(&["by"])?;
    let delay = words.time("the maximum delay, such as 3s")?;
    words.one_of(&["for"])?;
    Ok(Fault::Starve { node, delay, time: words.time("a duration, such as 10s")? })
}

fn clock(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let node = words.node(machines)?;
    let way = words.one_of(&["fast", "slow", "true"])?;
    if way == "true" {
        return Ok(Fault::ClockRate { node, per_mille: 0 });
    }
    let most = u64::from(MAX_PER_MILLE.unsigned_abs());
    let by = i32::try_from(words.number("the drift in parts per thousand", (1, most))?)
        .expect("the value was range-checked");
    words.one_of(&["per"])?;
    words.one_of(&["mille"])?;
    Ok(Fault::ClockRate { node, per_mille: if way == "fast" { by } else { -by } })
}

fn wall(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let node = words.node(machines)?;
    let word = words.take("an offset, such as +24h or -24h")?;
    let by_ms = jump(word).ok_or_else(|| Reason::NotATime { word: word.to_owned() })?;
    Ok(Fault::WallJump { node, by_ms })
}

/// Parses `+24h` or `-1.5s` to milliseconds.
fn jump(word: &str) -> Option<i64> {
    let (sign, rest) = match word.strip_prefix('+') {
        Some(rest) => (1, rest),
        None => (-1, word.strip_prefix('-')?),
    };
    let time = super::words::time(rest).filter(|time| time.subsec_nanos() % 1_000_000 == 0)?;
    i64::try_from(time.as_millis()).ok().map(|ms| sign * ms)
}

fn disk(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let full = words.one_of(&["full", "free"])? == "full";
    Ok(Fault::DiskFull { node: words.node(machines)?, full })
}

fn flap(words: &mut Words<'_>, machines: usize) -> Result<Fault, Reason> {
    let (from, to) = symmetric_sides(words, machines)?;
    words.one_of(&["up"])?;
    let up = words.time("the time up, such as 20s")?;
    words.one_of(&["down"])?;
    let down = words.time("the time down, such as 20s")?;
    words.one_of(&["for"])?;
    Ok(Fault::Flap { from, to, up, down, time: words.time("the total duration, such as 10m")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        Plan::parse(text, 5).expect_err(text).to_string()
    }

    #[test]
    fn every_kind_of_step_round_trips_through_text() {
        let text = "\
at 0s cut n1,n2 from n3,n4,n5
at 250ms cut n1 to n2
at 1s mend n1 from n2
at 1s mend n1 to n2
at 2s slow n1 to n2 latency 50ms jitter 10ms rate 125000
at 2s slow n1,n2 from n3 latency 2s
at 3s lose 20% n1,n2 from n3
at 3s lose 20% n1 to n3
at 4s reset n1 from n2
at 5s kill n3
at 5s power off n4
at 6s start n3
at 7.5s pause n2 for 20s
at 8s starve n2 by 3s for 10s
at 9s clock n2 fast 10 per mille
at 9s clock n3 slow 10 per mille
at 9s clock n3 true
at 10s wall n2 +24h
at 10s wall n2 -1.5s
at 11s disk full n3
at 12s disk free n3
at 80s flap n1 from n2 up 20s down 20s for 10m
at 1h heal
";
        assert_eq!(Plan::parse(text, 5).unwrap().to_string(), text);
    }

    #[test]
    fn short_forms_are_expanded() {
        let plan = Plan::parse("at 1s cut n1..n3 from others\n\n# over\nat 61s cut ring # round", 5).unwrap();
        let text: Vec<_> = plan.steps.iter().map(Step::to_string).collect();
        assert_eq!(text[0], "at 1s cut n1,n2,n3 from n4,n5");
        assert_eq!(text[1..], Fault::ring(5).iter().map(|cut| format!("at 61s {cut}")).collect::<Vec<_>>());
        assert!(error("at 1s cut all from others").ends_with("one side has no machines: name at least one"));
        assert!(Plan::parse("at 1s cut ring", 3).unwrap_err().to_string().ends_with("use at least 4"));
    }

    #[test]
    fn plan_parser_accepts_bom_crlf_and_upper_case() {
        let plan = Plan::parse("at 1s cut n1 from others\nat 2m heal", 3).unwrap();
        let saved = "\u{feff}At 1S  CUT N1 from OTHERS  # a comment\r\n\r\n\tAT 2M HEAL\r\n";
        assert_eq!(Plan::parse(saved, 3), Ok(plan));
        assert!(error("AT 1S KIL N1").starts_with("line 1: `AT 1S KIL N1`: `kil` is not known here"));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number_and_reason() {
        let table = [
            (
                "at 1s heal\n\nat 2s kil n1",
                "line 3: `at 2s kil n1`: `kil` is not known here: did you mean `kill`?",
            ),
            ("at 1s kill n9", "line 1: `at 1s kill n9`: there is no n9: the machines are n1 to n5"),
            ("at 1s kill x", "line 1: `at 1s kill x`: `x` is not a machine: write n1, n2 and so on"),
            (
                "at 2s heal\nat 1s heal",
                "line 2: `at 1s heal`: 1s is before 2s in the line above: sort the lines by time",
            ),
            (
                "at 1s lose 120% n1 from n2",
                "line 1: `at 1s lose 120% n1 from n2`: `120%` is out of range: write a number from 1 to 100",
            ),
            (
                "at 1s cut n1 off n2",
                "line 1: `at 1s cut n1 off n2`: `off` is not known here: it should be one of from, to",
            ),
            ("on 1s heal", "line 1: `on 1s heal`: `on` is not known here: it should be `at`"),
            ("at 1s", "line 1: `at 1s`: the line ends too early: add a fault, such as `cut` or `kill`"),
            ("at 1s heal n1", "line 1: `at 1s heal n1`: the line should end before `n1`: remove the rest"),
            (
                "at 10 heal",
                "line 1: `at 10 heal`: `10` is not a time: write 250ms, 10s, 1.5s, 5m, 1h or 1m30s, up to a year",
            ),
            (
                "at 1s cut n1 from n1,n2",
                "line 1: `at 1s cut n1 from n1,n2`: n1 is on both sides: remove it from one",
            ),
            (
                "at 1s slow n1 to n2 latency 1s rat 5",
                "line 1: `at 1s slow n1 to n2 latency 1s rat 5`: `rat` is not known here: did you mean `rate`?",
            ),
            (
                "at 1s pause n1 for 0s",
                "line 1: `at 1s pause n1 for 0s`: the pause is zero: remove the fault, or use a higher value",
            ),
        ];
        for (text, expected) in table {
            assert_eq!(error(text), expected);
        }
        for text in [
            "at 1s wall n1 24h",
            "at 1s wall n1 +1us",
            "at 1s clock n1 fast 900 per mille",
            "at 1s reset n1 to n2",
        ] {
            assert!(Plan::parse(text, 5).is_err(), "{text}");
        }
    }
}
