//! Parses a complete scenario and checks that its lines are consistent.

use super::error::{Reason, StoryError};
use super::line::{self, Frame, MAX_NODES, ParsedLine};
use super::parts::{Action, Line, Step, Story};
use super::{contradict, presence::Presence};
use crate::plan::read::lines;
use crate::plan::words::{Reason as Words, Words as Read};
use std::time::Duration;

/// A non-empty line of input.
struct Text {
    number: usize,
    /// The words of the line, separated by single spaces.
    text: String,
    /// `text` in lower case, which is what the parser reads.
    lower: String,
}

impl Story {
    /// Parses a scenario from text.
    ///
    /// # Errors
    ///
    /// Returns an error for the first line that is invalid or states an expectation that cannot be checked.
    pub fn parse(text: &str) -> Result<Story, StoryError> {
        let texts: Vec<Text> =
            lines(text).enumerate().filter_map(|(above, line)| normal(above + 1, line)).collect();
        let frame = frame(&texts);
        let mut story = Story {
            nodes: 0,
            machines: frame.machines,
            lasts: Duration::ZERO,
            seeds: 1,
            settings: Vec::new(),
            steps: Vec::new(),
            expectations: Vec::new(),
        };
        for (place, text) in texts.iter().enumerate() {
            check_not_repeated(&texts[..place], text)?;
            story.add(text, frame)?;
        }
        check_complete(&story, texts.last())?;
        ordered(&story)?;
        let presence = Presence::of(&story);
        for line in &story.expectations {
            presence.check(&story, &line.is).map_err(|reason| fault_at(line, reason))?;
        }
        contradict::check(&story)?;
        Ok(story)
    }

    fn add(&mut self, Text { number, text, lower }: &Text, frame: Frame) -> Result<(), StoryError> {
        let parsed = line::read(&mut Read::of(lower), frame);
        let line = |reason| StoryError { line: *number, text: text.clone(), reason };
        match parsed.map_err(|reason| line(reason.into()))? {
            ParsedLine::Nodes(nodes) => self.nodes = nodes,
            ParsedLine::Lasts(lasts) => self.lasts = lasts,
            ParsedLine::Seeds(seeds) => self.seeds = seeds,
            ParsedLine::Set(setting) => self.settings.push(setting),
            ParsedLine::Step(is) => self.steps.push(Line { number: *number, text: text.clone(), is }),
            ParsedLine::Expects(is) => {
                self.expectations.push(Line { number: *number, text: text.clone(), is })
            }
        }
        Ok(())
    }
}

fn normal(number: usize, line: &str) -> Option<Text> {
    let (line, _comment) = line.split_once('#').unwrap_or((line, ""));
    let words: Vec<&str> = line.split_whitespace().collect();
    let text = words.join(" ");
    (!words.is_empty()).then(|| Text { number, lower: text.to_ascii_lowercase(), text })
}

/// Pre-scans the input for the machine count and the duration, which are needed to parse the other lines.
/// Errors are ignored here and reported by the main pass.
fn frame(texts: &[Text]) -> Frame {
    let mut frame = Frame { machines: 0, lasts: Duration::ZERO };
    for Text { lower, .. } in texts {
        let words: Vec<&str> = lower.split(' ').collect();
        match words[..] {
            ["nodes", count, ..] => frame.machines = frame.machines.max(count.parse().unwrap_or(0)),
            ["lasts", lasts, ..] => frame.lasts = crate::plan::words::time(lasts).unwrap_or_default(),
            ["at" | "every", _, who, "joins" | "join", ..] => {
                let nodes = Read::of(who).nodes(MAX_NODES).unwrap_or_default();
                frame.machines = frame.machines.max(nodes.iter().last().map_or(0, |node| node.0 + 1));
            }
            _ => {}
        }
    }
    frame.machines = frame.machines.min(MAX_NODES);
    frame
}

/// Checks that no line or setting is repeated.
fn check_not_repeated(above: &[Text], Text { number, text, lower }: &Text) -> Result<(), StoryError> {
    let value = |text: &str| {
        let mut words = text.split(' ');
        match words.next() {
            Some("set") => words.next().map(|name| format!("set {name}")),
            Some(head @ ("nodes" | "lasts" | "seeds")) => Some(head.to_owned()),
            _ => None,
        }
    };
    let same = |other: &&Text| {
        other.lower == *lower || (value(lower).is_some() && value(lower) == value(&other.lower))
    };
    match above.iter().find(same) {
        Some(first) => {
            let reason = Reason::Twice { first: first.number };
            Err(StoryError { line: *number, text: text.clone(), reason })
        }
        None => Ok(()),
    }
}

/// Checks that all required lines are present.
fn check_complete(story: &Story, last: Option<&Text>) -> Result<(), StoryError> {
    let reason = if story.nodes == 0 {
        Reason::NoNodes
    } else if story.lasts.is_zero() {
        Reason::NoEnd
    } else if story.expectations.is_empty() {
        Reason::NoExpectations
    } else {
        return Ok(());
    };
    let (line, text) = last.map_or((1, String::new()), |last| (last.number, last.text.clone()));
    Err(StoryError { line, text, reason })
}

pub(super) fn fault_at<T>(line: &Line<T>, reason: Reason) -> StoryError {
    StoryError { line: line.number, text: line.text.clone(), reason }
}

// ---- times ------------------------------------------------------------------------------------------------

/// Checks that all times fall within the scenario, that no time range is empty, and that lines are sorted by
/// time.
fn ordered(story: &Story) -> Result<(), StoryError> {
    let mut moments: Vec<(usize, Duration)> = Vec::new();
    for line in &story.steps {
        within_story(story, line, &step_times(&line.is))?;
        if line.is.again.is_none() {
            moments.push((line.number, line.is.from));
        }
    }
    for line in &story.expectations {
        use super::Expectation::{AtMost, By, Never};
        match line.is {
            By { at, .. } => {
                within_story(story, line, &[at])?;
                // `at the end` lines may appear anywhere, so only `by` lines must be sorted.
                if line.text.to_ascii_lowercase().starts_with("by ") {
                    moments.push((line.number, at));
                }
            }
            Never { after, before, .. } | AtMost { after, before, .. } => {
                within_story(story, line, &[after, before])?;
            }
            _ => {}
        }
    }
    moments.sort_by_key(|(number, _)| *number);
    let backwards = moments.windows(2).find(|pair| pair[1].1 < pair[0].1);
    let Some([(_, before), (number, at)]) = backwards else { return Ok(()) };
    let reason = Words::Backwards { at: *at, before: *before };
    Err(StoryError { line: *number, text: story.text(*number), reason: reason.into() })
}

fn step_times(step: &Step) -> Vec<Duration> {
    [Some(step.from), step.again.map(|(_, until)| until)].into_iter().flatten().collect()
}

/// Checks the times on one line, which are either a single instant or the bounds of a range.
fn within_story<T>(story: &Story, line: &Line<T>, times: &[Duration]) -> Result<(), StoryError> {
    let lasts = story.lasts;
    if let Some(at) = times.iter().find(|at| **at > lasts) {
        return Err(fault_at(line, Reason::AfterTheEnd { at: *at, lasts }));
    }
    match times {
        [after, before] if after >= before => Err(fault_at(line, Reason::NoMoment)),
        _ => Ok(()),
    }
}

impl Story {
    fn text(&self, number: usize) -> String {
        let steps = self.steps.iter().map(|line| (line.number, &line.text));
        let expectations = self.expectations.iter().map(|line| (line.number, &line.text));
        let found = steps.chain(expectations).find(|(other, _)| *other == number);
        found.map(|(_, text)| text.clone()).unwrap_or_default()
    }

    /// Returns whether any action in the scenario satisfies the predicate.
    pub(super) fn has_action(&self, does: impl Fn(&Action) -> bool) -> bool {
        self.steps.iter().any(|line| does(&line.is.action))
    }
}
