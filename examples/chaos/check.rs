//! Checks the diaries of all processes against the delivery guarantees. The rules are implemented by the
//! simulator's delivery checker. This module feeds it from the diaries of real processes, most of which were
//! killed.
//!
//! No shared clock is needed, because each origin is checked separately, in the order of its own diary. Once
//! a receiver appears in an origin's view, it has joined before the origin's next event, so it must receive
//! that event and all later ones. This also holds if the origin was killed. Of the earlier events, a joiner
//! receives a contiguous suffix, which may be empty.

use crate::diary::{self, Line};
use devts::membership::Life;
use devts_sim::check::LifeId;
use devts_sim::check::delivery::{Delivery, Gaps, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::Path;

/// The parsed diary of one process, grouped by type of line.
struct Transcript {
    id: LifeId,
    life: Life,
    /// The `says` and `sees` lines, in their original order.
    origin_lines: Vec<Line>,
    /// The received events and reported gaps, in order, by origin.
    received: BTreeMap<Life, Vec<Span>>,
    sees: BTreeSet<Life>,
    rejected: Vec<String>,
    rests: bool,
}

struct Span {
    first: u64,
    last: u64,
    delivered: bool,
}

impl Span {
    fn events(&self) -> u64 {
        self.last + 1 - self.first
    }
}

impl Transcript {
    /// Returns `None` if the process was killed before it joined.
    fn new(id: LifeId, lines: Vec<Line>) -> Option<Transcript> {
        let mut lines = lines.into_iter();
        let Line::Life(life, _) = lines.next()? else { return None };
        let origin_lines = Vec::new();
        let received = BTreeMap::new();
        let sees = BTreeSet::new();
        let mut transcript =
            Transcript { id, life, origin_lines, received, sees, rejected: Vec::new(), rests: false };
        lines.for_each(|line| transcript.add(line));
        Some(transcript)
    }

    fn add(&mut self, line: Line) {
        let mut span = |origin, first, last, delivered| {
            self.received.entry(origin).or_default().push(Span { first, last, delivered });
        };
        match line {
            Line::Heard(origin, first, last) => span(origin, first, last, true),
            Line::Gap(origin, first, last) => span(origin, first, last, false),
            Line::Says(..) => self.origin_lines.push(line),
            Line::Sees(life) => {
                self.sees.insert(life);
                self.origin_lines.push(line);
            }
            Line::Misses(life) => drop(self.sees.remove(&life)),
            Line::Rejected(text) => self.rejected.push(text),
            Line::Rests => self.rests = true,
            Line::Life(..) => self.rejected.push("the process joined twice".to_owned()),
        }
    }

    /// Returns the highest sequence number from `origin` that was handled or reported as a gap.
    fn position(&self, origin: Life) -> u64 {
        self.received.get(&origin).and_then(|spans| spans.last()).map_or(0, |span| span.last)
    }
}

/// The totals over all diaries, and the violations found.
#[derive(Default)]
pub(crate) struct Findings {
    /// The number of processes that joined, and the number that survived until the end.
    pub(crate) lives: usize,
    pub(crate) resting: usize,
    pub(crate) emitted: u64,
    pub(crate) heard: u64,
    /// The number of reported gaps, of processes that reported one, and of events in those gaps.
    gaps: usize,
    processes_with_gaps: usize,
    missing: u64,
    pub(crate) lost: usize,
    pub(crate) twice: usize,
    /// A description of each violation.
    pub(crate) wrong: Vec<String>,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let other = self.wrong.len().saturating_sub(self.lost + self.twice);
        writeln!(f, "{:>12} events emitted, by {} processes", self.emitted, self.lives)?;
        writeln!(f, "{:>12} events handled", self.heard)?;
        writeln!(
            f,
            "{:>12} gaps reported, of {} events to {} processes",
            self.gaps, self.missing, self.processes_with_gaps
        )?;
        writeln!(f, "{:>12} lost", self.lost)?;
        writeln!(f, "{:>12} twice", self.twice)?;
        write!(f, "{other:>12} other faults")
    }
}

/// Reads and checks all diaries in `directory`. The processes may still be writing them.
pub(crate) fn check(directory: &Path) -> io::Result<Findings> {
    let mut transcripts = read(directory)?;
    // Take the emitted events from a second, later read. Otherwise a receiver's diary could mention an event
    // that was emitted after we had read the origin's diary.
    let later: BTreeMap<LifeId, Transcript> =
        read(directory)?.into_iter().map(|transcript| (transcript.id, transcript)).collect();
    for transcript in transcripts.iter_mut().filter(|transcript| !transcript.rests) {
        transcript.origin_lines.clone_from(&later[&transcript.id].origin_lines);
    }
    Ok(evaluate(&transcripts))
}

/// Reads all diaries in `directory`, sorted by process id.
fn read(directory: &Path) -> io::Result<Vec<Transcript>> {
    let mut transcripts = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "diary") {
            let id = id(&path)
                .ok_or_else(|| io::Error::other(format!("{path:?} is not named after a process")))?;
            transcripts.extend(Transcript::new(id, diary::read(&path)?));
        }
    }
    transcripts.sort_by_key(|transcript| transcript.id);
    Ok(transcripts)
}

/// Parses a diary's file name: `n3#2.diary` belongs to the second process of the third node.
fn id(path: &Path) -> Option<LifeId> {
    let name = path.file_stem()?.to_str()?.strip_prefix('n')?;
    let (node, start) = name.split_once('#').unwrap_or((name, "1"));
    let from_0 = |number: &str| number.parse::<u16>().ok()?.checked_sub(1);
    Some(LifeId::new(from_0(node)?, from_0(start)?))
}

fn evaluate(transcripts: &[Transcript]) -> Findings {
    let alive: Vec<&Transcript> = transcripts.iter().filter(|transcript| transcript.rests).collect();
    let mut findings = Findings { lives: transcripts.len(), resting: alive.len(), ..Findings::default() };
    for transcript in transcripts {
        let last_sequence = last_emitted(transcript, transcripts);
        findings.emitted += last_sequence;
        for violation in delivery_violations(transcript, last_sequence, transcripts, &alive) {
            match violation {
                Violation::Lost { .. } | Violation::OutOfOrder { .. } | Violation::Disagree { .. } => {
                    findings.lost += 1;
                }
                Violation::Twice { .. } => findings.twice += 1,
                _ => {}
            }
            findings.wrong.push(violation.to_string());
        }
        let (delivered, gaps): (Vec<_>, Vec<_>) =
            transcript.received.values().flatten().partition(|span| span.delivered);
        findings.heard += delivered.into_iter().map(Span::events).sum::<u64>();
        findings.missing += gaps.iter().map(|gap| gap.events()).sum::<u64>();
        findings.gaps += gaps.len();
        findings.processes_with_gaps += usize::from(!gaps.is_empty());
        findings
            .wrong
            .extend(transcript.rejected.iter().map(|text| format!("{} rejected: {text}", transcript.id)));
    }
    findings.wrong.extend(alive.iter().flat_map(|transcript| view_violations(transcript, &alive)));
    findings
}

/// Returns the sequence number of the last event that `origin` emitted. A killed origin may not have emitted
/// all events that its diary announces, so the result is capped at the highest number that any process
/// received.
fn last_emitted(origin: &Transcript, transcripts: &[Transcript]) -> u64 {
    let says = |line: &Line| if let Line::Says(_, last) = line { Some(*last) } else { None };
    let last_sequence = origin.origin_lines.iter().rev().find_map(says).unwrap_or(0);
    let highest_received =
        transcripts.iter().map(|transcript| transcript.position(origin.life)).max().unwrap_or(0);
    if origin.rests { last_sequence } else { last_sequence.min(highest_received) }
}

/// Returns the delivery violations for the events of one origin.
fn delivery_violations(
    origin: &Transcript,
    last_sequence: u64,
    transcripts: &[Transcript],
    alive: &[&Transcript],
) -> Vec<Violation> {
    let mut delivery = Delivery::new();
    let highest_received = alive.iter().map(|transcript| transcript.position(origin.life)).max().unwrap_or(0);
    emitted(&mut delivery, origin, last_sequence, transcripts, highest_received);
    for receiver in transcripts {
        for span in receiver.received.get(&origin.life).into_iter().flatten() {
            if span.delivered {
                delivery.handled(receiver.id, origin.id, span.first, span.events());
            } else {
                delivery.gap(receiver.id, origin.id, span.first, span.last);
            }
        }
    }
    let alive: Vec<LifeId> = alive.iter().map(|transcript| transcript.id).collect();
    delivery.finish(&alive, Gaps::Allowed)
}

/// Feeds the checker with the origin's events, interleaved with the joins of the receivers.
/// `highest_received` is the highest sequence number that any survivor received.
fn emitted(
    delivery: &mut Delivery,
    origin: &Transcript,
    last_sequence: u64,
    transcripts: &[Transcript],
    highest_received: u64,
) {
    let join = |delivery: &mut Delivery, receiver: &Transcript, emitted: u64| {
        // A receiver that got no events may have joined after all of them, but no later than the moment when
        // it appeared in the origin's view.
        let first = receiver.received.get(&origin.life).and_then(|spans| spans.first());
        let before = first.map_or(highest_received, |span| span.first.saturating_sub(1)).min(emitted);
        delivery.joined(receiver.id, [(origin.id, before)]);
    };
    let mut unseen: BTreeMap<Life, &Transcript> =
        transcripts.iter().map(|transcript| (transcript.life, transcript)).collect();
    let mut emitted = 0;
    for line in &origin.origin_lines {
        match line {
            Line::Says(first, last) => {
                emitted = last_sequence.min(*last);
                (*first..=emitted).for_each(|number| delivery.emitted(origin.id, number));
            }
            Line::Sees(life) => {
                let receiver = unseen.remove(life);
                receiver.into_iter().for_each(|receiver| join(delivery, receiver, emitted));
            }
            _ => {}
        }
    }
    unseen.into_values().for_each(|receiver| join(delivery, receiver, emitted));
}

/// Returns the errors in the final view of one process, which must contain exactly the surviving processes.
fn view_violations(transcript: &Transcript, alive: &[&Transcript]) -> Vec<String> {
    let lives: BTreeSet<Life> = alive.iter().map(|other| other.life).collect();
    let unseen = alive.iter().filter(|other| !transcript.sees.contains(&other.life));
    let unseen = unseen.map(|other| format!("{} does not see {}, which is alive", transcript.id, other.id));
    let gone = transcript.sees.difference(&lives);
    unseen.chain(gone.map(|life| format!("{} still sees {life}, which is dead", transcript.id))).collect()
}
