//! Parses the individual lines of a scenario.

use super::parts::{Action, Condition, Expectation, Much, Seed, Seen, Setting, Step, Told, Who};
use crate::fault::{Fault, MachineId, Nodes};
use crate::plan::read::{VERBS as FAULTS, parse_fault};
use crate::plan::words::{Reason, Words, nearest, unknown};
use std::time::Duration;

/// A parsed line.
pub(super) enum ParsedLine {
    Nodes(usize),
    Lasts(Duration),
    Seeds(u64),
    Set(Setting),
    Step(Step),
    Expects(Expectation),
}

/// Scenario-wide values that are needed to validate a line and to fill in its defaults.
#[derive(Clone, Copy)]
pub(super) struct Frame {
    pub(super) machines: usize,
    pub(super) lasts: Duration,
}

type Parsed<T> = Result<T, Reason>;

/// The maximum number of nodes in a scenario.
pub(super) const MAX_NODES: usize = 1000;

/// Parses one line.
pub(super) fn read(words: &mut Words<'_>, frame: Frame) -> Parsed<ParsedLine> {
    const KEYWORDS: [&str; 8] = ["nodes", "lasts", "seeds", "set", "at", "every", "by", "never"];
    let parsed = match words.one_of(&KEYWORDS)? {
        "nodes" => ParsedLine::Nodes(words.number("the number of nodes", (1, MAX_NODES as u64))? as usize),
        "lasts" => ParsedLine::Lasts(above_zero(words, "the duration of the scenario, such as 2m")?),
        "seeds" => ParsedLine::Seeds(words.number("the number of seeds", (1, 1000))?),
        "set" => ParsedLine::Set(setting(words)?),
        "every" => ParsedLine::Step(every(words, frame)?),
        "by" => {
            let at = words.time("a time, such as 10s")?;
            ParsedLine::Expects(Expectation::By { at, what: condition(words, frame)? })
        }
        "never" => {
            let (after, before) = span(words, frame)?;
            who_or(words, &["after", "before", "anybody"])?;
            ParsedLine::Expects(Expectation::Never { after, before, what: condition(words, frame)? })
        }
        _ => at(words, frame)?,
    };
    words.end()?;
    Ok(parsed)
}

fn at(words: &mut Words<'_>, frame: Frame) -> Parsed<ParsedLine> {
    if words.accept("the") {
        return Ok(ParsedLine::Expects(at_the_end(words, frame)?));
    }
    if words.accept("most") {
        return Ok(ParsedLine::Expects(at_most(words, frame)?));
    }
    let from = words.time("a time such as 10s, `the end` or `most`")?;
    Ok(ParsedLine::Step(Step { from, again: None, action: action(words, frame, &[])? }))
}

fn setting(words: &mut Words<'_>) -> Parsed<Setting> {
    const NAMES: [&str; 8] = ["history", "window", "state", "latency", "tick", "members", "redial", "forget"];
    Ok(match words.one_of(&NAMES)? {
        "history" => Setting::History(bytes(words)?),
        "window" => Setting::Window(bytes(words)?),
        "state" => Setting::State(bytes(words)?),
        "latency" => Setting::Latency(words.time("a latency, such as 20ms")?),
        "tick" => Setting::Tick(above_zero(words, "a time, such as 15ms")?),
        "members" => Setting::Members(words.number("the number of members", (2, MAX_NODES as u64))?),
        "redial" => Setting::Redial(above_zero(words, "an interval, such as 5s")?),
        _ => Setting::Forget(above_zero(words, "a time, such as 1m")?),
    })
}

// ---- actions ----------------------------------------------------------------------------------------------

fn every(words: &mut Words<'_>, frame: Frame) -> Parsed<Step> {
    let pause = above_zero(words, "an interval, such as 100ms")?;
    let from = if words.accept("from") { words.time("a time, such as 10s")? } else { Duration::ZERO };
    let until = if words.accept("until") { words.time("a time, such as 1m")? } else { frame.lasts };
    Ok(Step { from, again: Some((pause, until)), action: action(words, frame, &["from", "until"])? })
}

/// The action keywords, in singular and plural form.
const VERBS: [&str; 14] = [
    "emits", "sends", "asks", "stops", "reads", "joins", "leaves", "emit", "send", "ask", "stop", "read",
    "join", "leave",
];

fn action(words: &mut Words<'_>, frame: Frame, before: &[&str]) -> Parsed<Action> {
    let what = || Reason::Missing { what: "an action, such as `n1 emits` or `kill n1`".into() };
    let word = words.peek().ok_or_else(what)?;
    if FAULTS.contains(&word) {
        return faults(words, frame).map(Action::Faults);
    }
    if !is_who(word) {
        return Err(unknown(word, &[&FAULTS[..], &["everybody"], before].concat()));
    }
    let who = who(words, frame)?;
    Ok(match words.one_of(&VERBS)?.trim_end_matches('s') {
        "emit" => Action::Emit { who, much: much(words, &[])? },
        "send" => Action::Send { who, whom: self::who(words, frame)?, much: much(words, &[])? },
        "ask" => {
            let whom = self::who(words, frame)?;
            let much = much(words, &["within"])?;
            words.one_of(&["within"])?;
            Action::Ask { who, whom, much, within: above_zero(words, "a timeout, such as 2s")? }
        }
        "stop" => words.one_of(&["reading"]).map(|_| Action::StopReading(who))?,
        "read" => words.one_of(&["on"]).map(|_| Action::ReadOn(who))?,
        "join" => join(words, who, frame)?,
        _ => Action::Leave(who),
    })
}

/// Parses a fault of a plan. `kill`, `start` and `power off` accept several machines.
fn faults(words: &mut Words<'_>, frame: Frame) -> Parsed<Vec<Fault>> {
    let mut ahead = words.clone();
    let each: fn(MachineId) -> Fault = match ahead.take("a fault")? {
        "kill" => Fault::kill,
        "start" => Fault::start,
        "power" if ahead.accept("off") => Fault::power_off,
        _ => return parse_fault(words, frame.machines),
    };
    *words = ahead;
    Ok(words.nodes(frame.machines)?.iter().map(each).collect())
}

/// Parses `[1000 times] [64 KiB]`, stopping at any of the words in `then`.
fn much(words: &mut Words<'_>, then: &[&str]) -> Parsed<Much> {
    let mut times = None;
    let mut bytes = None;
    while let Some(word) = words.peek().filter(|word| !then.contains(word)) {
        let number = words.number("a number", (0, 1 << 30)).map_err(|_| unknown(word, then))?;
        match words.one_of(&["times", "B", "KiB", "MiB"])? {
            "times" => times = Some(number),
            unit => bytes = Some(number.saturating_mul(factor(unit))),
        }
    }
    Ok(Much { times: times.unwrap_or(1), bytes: bytes.unwrap_or(0) })
}

fn join(words: &mut Words<'_>, who: Who, frame: Frame) -> Parsed<Action> {
    let through = if words.accept("through") { Some(seeds(words, frame)?) } else { None };
    let as_node = if words.accept("as") { Some(words.node(frame.machines)?) } else { None };
    match words.peek() {
        Some(word) => Err(unknown(word, &["through", "as"])),
        None => Ok(Action::Join { who, through, as_node }),
    }
}

fn seeds(words: &mut Words<'_>, frame: Frame) -> Parsed<Vec<Seed>> {
    let list = words.take("seeds, such as `n1,n2` or `nobody`")?;
    let seed = |name| match name {
        "nobody" => Ok(Seed::Nobody),
        name => Words::of(name).node(frame.machines).map(Seed::Node),
    };
    list.split(',').map(seed).collect()
}

// ---- expectations -----------------------------------------------------------------------------------------

/// Parses `[after T] [before T]`.
fn span(words: &mut Words<'_>, frame: Frame) -> Parsed<(Duration, Duration)> {
    let after = if words.accept("after") { words.time("a time, such as 10s")? } else { Duration::ZERO };
    let before = if words.accept("before") { words.time("a time, such as 1m")? } else { frame.lasts };
    Ok((after, before))
}

fn condition(words: &mut Words<'_>, frame: Frame) -> Parsed<Condition> {
    let who = who(words, frame)?;
    Ok(match words.one_of(&["sees", "is", "has", "see", "are", "have"])? {
        "sees" | "see" if words.accept("only") => Condition::SeesOnly { who, whom: self::who(words, frame)? },
        "sees" | "see" => Condition::Sees { who, whom: self::who(words, frame)?, how: seen(words)? },
        "is" | "are" => told(words, who, frame)?,
        _ => words.one_of(&["stopped"]).map(|_| Condition::Stopped { who })?,
    })
}

fn seen(words: &mut Words<'_>) -> Parsed<Seen> {
    if words.peek().is_none() {
        return Ok(Seen::Present);
    }
    Ok(match words.one_of(&["present", "failed", "left", "gone"])? {
        "present" => Seen::Present,
        "failed" => Seen::Failed,
        "left" => Seen::Left,
        _ => Seen::Gone,
    })
}

fn told(words: &mut Words<'_>, who: Who, frame: Frame) -> Parsed<Condition> {
    words.one_of(&["told"])?;
    let all = ["gap", "busy", "timeout", "down", "restarted", "undeliverable", "duplicate"];
    let what = match words.one_of(&all)? {
        "gap" => Told::Gap,
        "busy" => Told::Busy,
        "timeout" => Told::Timeout,
        "down" => Told::Down,
        "restarted" => Told::Restarted,
        "duplicate" => Told::Duplicate,
        _ => Told::Undeliverable,
    };
    let of = if words.accept("of") { Some(self::who(words, frame)?) } else { None };
    match words.peek() {
        Some(word) => Err(unknown(word, &["of"])),
        None => Ok(Condition::Told { who, what, of }),
    }
}

fn at_most(words: &mut Words<'_>, frame: Frame) -> Parsed<Expectation> {
    let count = words.number("the number of view changes", (0, 1_000_000))?;
    all_of(words, &["view", "changes", "at"])?;
    let who = who(words, frame)?;
    let (after, before) = span(words, frame)?;
    let per_minute = words.accept("per");
    if per_minute {
        words.one_of(&["minute"])?;
    }
    match words.peek() {
        Some(word) => Err(unknown(word, &["after", "before", "per"])),
        None => Ok(Expectation::AtMost { count, who, after, before, per_minute }),
    }
}

fn at_the_end(words: &mut Words<'_>, frame: Frame) -> Parsed<Expectation> {
    words.one_of(&["end"])?;
    if !words.accept("every") {
        who_or(words, &["every", "everybody"])?;
        return Ok(Expectation::By { at: frame.lasts, what: condition(words, frame)? });
    }
    let what = words.one_of(&["event", "send", "request"])?;
    let everybody = Who::All { but: Nodes::default() };
    let of = if words.accept("of") { who(words, frame)? } else { everybody };
    match what {
        "event" => events(words, of, frame),
        "send" => sends(words, of),
        _ => requests(words, of),
    }
}

fn events(words: &mut Words<'_>, of: Who, frame: Frame) -> Parsed<Expectation> {
    all_of(words, &["was", "handled", "once"])?;
    let or_told = words.one_of(&["by", "or"])? == "or";
    if or_told {
        all_of(words, &["told", "missing", "by"])?;
    }
    Ok(Expectation::Events { of, by: who(words, frame)?, or_told })
}

fn sends(words: &mut Words<'_>, of: Who) -> Parsed<Expectation> {
    all_of(words, &["arrived"])?;
    let or_told = words.peek().is_some();
    if or_told {
        all_of(words, &["or", "was", "told"])?;
    }
    Ok(Expectation::Sends { of, or_told })
}

fn requests(words: &mut Words<'_>, of: Who) -> Parsed<Expectation> {
    all_of(words, &["was", "answered"])?;
    let or_told = words.accept("or");
    if or_told {
        all_of(words, &["told"])?;
    }
    let within = match words.peek() {
        Some(_) => {
            words.one_of(&["within"])?;
            Some(above_zero(words, "a time, such as 500ms")?)
        }
        None => None,
    };
    Ok(Expectation::Requests { of, or_told, within })
}

// ---- values -----------------------------------------------------------------------------------------------

/// Returns whether a word looks like the start of a set of nodes.
fn is_who(word: &str) -> bool {
    let digits = word.strip_prefix('n').unwrap_or_default();
    matches!(word, "everybody" | "anybody") || digits.starts_with(|c: char| c.is_ascii_digit())
}

/// Returns an error that suggests `others` unless the next word looks like a set of nodes.
fn who_or(words: &Words<'_>, others: &[&str]) -> Parsed<()> {
    match words.peek().filter(|word| !is_who(word)) {
        Some(word) => Err(unknown(word, others)),
        None => Ok(()),
    }
}

/// Parses `n1,n3..n5`, `everybody`, `anybody` or `everybody but n3`.
fn who(words: &mut Words<'_>, frame: Frame) -> Parsed<Who> {
    const ALL: [&str; 2] = ["everybody", "anybody"];
    if let Some(word) = words.peek().filter(|word| *word == "all" || nearest(word, &ALL).is_some()) {
        words.one_of(&ALL).map_err(|_| unknown(word, &ALL))?;
        let but = if words.accept("but") { words.nodes(frame.machines)? } else { Nodes::default() };
        return Ok(Who::All { but });
    }
    words.nodes(frame.machines).map(Who::Named)
}

fn all_of(words: &mut Words<'_>, each: &[&'static str]) -> Parsed<()> {
    each.iter().try_for_each(|word| words.one_of(&[*word]).map(|_| ()))
}

fn above_zero(words: &mut Words<'_>, what: &str) -> Parsed<Duration> {
    let word = words.peek().unwrap_or_default();
    let time = words.time(what)?;
    if time.is_zero() { Err(Reason::NotATime { word: word.to_owned() }) } else { Ok(time) }
}

fn bytes(words: &mut Words<'_>) -> Parsed<u64> {
    let number = words.number("a size, such as 64 KiB", (0, 1 << 30))?;
    Ok(number.saturating_mul(factor(words.one_of(&["B", "KiB", "MiB"])?)))
}

fn factor(unit: &str) -> u64 {
    match unit {
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        _ => 1,
    }
}
