//! Converts a sequence of faults into the time ranges and instants that the timeline draws.

use std::collections::BTreeSet;

use super::nanos;
use crate::fault::{Fault, Nodes};

/// The kind of a fault in a timeline. Each kind has its own shading and legend entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpanKind {
    /// A partition.
    Cut,
    /// A slow link.
    Slow,
    /// A link that loses packets.
    Lossy,
    /// A flapping link.
    Flapping,
    /// A suspended process.
    Paused,
    /// CPU starvation.
    Starved,
    /// A fast or slow clock.
    Clock,
    /// A full disk.
    DiskFull,
    /// Anything else.
    Other,
}

/// A fault with a duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) kind: SpanKind,
    /// The machines, or one side of a network fault.
    pub(super) lanes: Vec<usize>,
    /// The other side of a network fault.
    pub(super) others: Vec<usize>,
    /// Whether a network fault affects both directions.
    pub(super) both: bool,
    pub(super) text: String,
}

/// A machine's start or stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transition {
    /// The node stopped on its own.
    Stopped,
    Killed,
    PowerOff,
    Started,
}

/// A fault without a duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Moment {
    pub(super) at: u64,
    /// The start or stop that the fault causes, if any.
    pub(super) transition: Option<Transition>,
    pub(super) lanes: Vec<usize>,
    pub(super) text: String,
}

/// All faults of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    pub(super) spans: Vec<Span>,
    pub(super) moments: Vec<Moment>,
}

/// A fault that is still active.
struct ActiveFault {
    span: Span,
    /// The network paths that the fault still affects.
    pairs: BTreeSet<(usize, usize)>,
}

/// Collects faults, which must be added in chronological order.
pub(super) struct Reader {
    until: u64,
    open: Vec<ActiveFault>,
    faults: Faults,
}

impl Reader {
    pub(super) fn new(until: u64) -> Reader {
        Reader { until, open: Vec::new(), faults: Faults::default() }
    }

    /// Adds a fault.
    pub(super) fn fault(&mut self, at: u64, fault: &Fault) {
        match fault {
            Fault::Heal => {
                self.end(at, |open| !open.pairs.is_empty());
                self.moment(at, None, fault);
            }
            Fault::Mend { .. } => {
                self.remove_paths(at, &pairs(fault), |_| true);
                self.moment(at, None, fault);
            }
            Fault::Cut { .. } => self.begin(at, SpanKind::Cut, fault),
            Fault::Slow { .. } => self.replace(at, SpanKind::Slow, fault),
            Fault::Lose { .. } => self.replace(at, SpanKind::Lossy, fault),
            Fault::Flap { .. } => self.replace(at, SpanKind::Flapping, fault),
            Fault::Kill { .. } => self.down(at, Transition::Killed, fault),
            Fault::PowerOff { .. } => self.down(at, Transition::PowerOff, fault),
            Fault::Start { .. } => self.moment(at, Some(Transition::Started), fault),
            Fault::Pause { .. } => self.begin(at, SpanKind::Paused, fault),
            Fault::Starve { .. } => self.begin(at, SpanKind::Starved, fault),
            Fault::ClockRate { per_mille, .. } => self.state(at, SpanKind::Clock, fault, *per_mille != 0),
            Fault::DiskFull { full, .. } => self.state(at, SpanKind::DiskFull, fault, *full),
            Fault::Reset { .. } | Fault::WallJump { .. } => self.moment(at, None, fault),
        }
    }

    /// Adds a fault that could not be parsed, as a label only.
    pub(super) fn text(&mut self, at: u64, text: &str) {
        let moment = Moment { at, transition: None, lanes: Vec::new(), text: text.to_string() };
        self.faults.moments.push(moment);
    }

    /// Returns all faults. Faults that were never repaired extend to the end of the run.
    pub(super) fn finish(mut self) -> Faults {
        self.end(self.until, |_| true);
        self.faults.spans.sort_by(|a, b| (a.from, a.to, &a.lanes).cmp(&(b.from, b.to, &b.lanes)));
        self.faults
    }

    fn moment(&mut self, at: u64, transition: Option<Transition>, fault: &Fault) {
        let lanes = lanes(&fault.nodes());
        self.faults.moments.push(Moment { at, transition, lanes, text: fault.to_string() });
    }

    /// Adds a crash, which also cancels any pause or starvation of the process.
    fn down(&mut self, at: u64, transition: Transition, fault: &Fault) {
        let lanes = lanes(&fault.nodes());
        let of_process = [SpanKind::Paused, SpanKind::Starved];
        self.end(at, |open| of_process.contains(&open.span.kind) && open.span.lanes == lanes);
        self.moment(at, Some(transition), fault);
    }

    fn begin(&mut self, at: u64, kind: SpanKind, fault: &Fault) {
        let to = match nanos(fault.time()) {
            0 => self.until,
            time => at.saturating_add(time).min(self.until),
        };
        let (lanes, others, both) = match fault.link() {
            Some((from, to, both)) => (self::lanes(from), self::lanes(to), both),
            None => (self::lanes(&fault.nodes()), Vec::new(), true),
        };
        let span = Span { from: at, to, kind, lanes, others, both, text: fault.to_string() };
        self.open.push(ActiveFault { span, pairs: pairs(fault) });
    }

    /// Adds a network fault, replacing any fault of the same kind on the same paths.
    fn replace(&mut self, at: u64, kind: SpanKind, fault: &Fault) {
        self.remove_paths(at, &pairs(fault), |span| span.kind == kind);
        self.begin(at, kind, fault);
    }

    /// Handles a fault that toggles a machine's state, such as a full disk: closes the previous span, and
    /// opens a new span if the state is faulty.
    fn state(&mut self, at: u64, kind: SpanKind, fault: &Fault, wrong: bool) {
        let lanes = lanes(&fault.nodes());
        self.end(at, |open| open.span.kind == kind && open.span.lanes == lanes);
        if wrong {
            self.begin(at, kind, fault);
        }
    }

    /// Removes `pairs` from the matching active faults, and closes the faults that have no paths left.
    fn remove_paths(&mut self, at: u64, pairs: &BTreeSet<(usize, usize)>, which: impl Fn(&Span) -> bool) {
        let mut over = vec![false; self.open.len()];
        for (open, over) in self.open.iter_mut().zip(&mut over) {
            if which(&open.span) && !open.pairs.is_empty() {
                open.pairs.retain(|pair| !pairs.contains(pair));
                *over = open.pairs.is_empty();
            }
        }
        let mut over = over.into_iter();
        self.end(at, |_| over.next().unwrap_or(false));
    }

    fn end(&mut self, at: u64, mut which: impl FnMut(&ActiveFault) -> bool) {
        for mut open in self.open.extract_if(.., |open| which(open)) {
            open.span.to = open.span.to.min(at).max(open.span.from);
            self.faults.spans.push(open.span);
        }
    }
}

fn lanes(nodes: &Nodes) -> Vec<usize> {
    nodes.iter().map(|id| id.0).collect()
}

/// Returns the directed paths that a fault affects.
fn pairs(fault: &Fault) -> BTreeSet<(usize, usize)> {
    let Some((from, to, both)) = fault.link() else { return BTreeSet::new() };
    let there = from.iter().flat_map(|a| to.iter().map(move |b| (a.0, b.0)));
    let mut pairs: BTreeSet<_> = there.collect();
    if both {
        pairs.extend(pairs.clone().into_iter().map(|(a, b)| (b, a)));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;

    const S: u64 = 1_000_000_000;

    fn read(plan: &str) -> Vec<(SpanKind, u64, u64)> {
        let mut reader = Reader::new(100 * S);
        for step in Plan::parse(plan, 5).unwrap().steps {
            reader.fault(nanos(step.at), &step.fault);
        }
        let spans = reader.finish().spans.into_iter();
        spans.map(|span| (span.kind, span.from / S, span.to / S)).collect()
    }

    #[test]
    fn partition_span_closes_on_heal_or_when_all_paths_are_repaired() {
        assert_eq!(read("at 1s cut n1 from n2\nat 5s heal"), [(SpanKind::Cut, 1, 5)]);
        assert_eq!(read("at 1s cut n1 from n2"), [(SpanKind::Cut, 1, 100)]);
        let half = "at 1s cut n1 from n2\nat 5s mend n1 to n2";
        assert_eq!(read(half), [(SpanKind::Cut, 1, 100)]);
        assert_eq!(read(&format!("{half}\nat 7s mend n2 to n1")), [(SpanKind::Cut, 1, 7)]);
        assert_eq!(read("at 1s cut n1 from n2\nat 5s mend n3 from n4"), [(SpanKind::Cut, 1, 100)]);
    }

    #[test]
    fn slow_link_span_is_replaced_by_another_but_not_by_packet_loss() {
        let plan =
            "at 1s slow n1 from n2 latency 1s\nat 3s lose 5% n1 from n2\nat 4s slow n1 from n2 latency 2s";
        let spans = [(SpanKind::Slow, 1, 4), (SpanKind::Lossy, 3, 100), (SpanKind::Slow, 4, 100)];
        assert_eq!(read(plan), spans);
    }

    #[test]
    fn pause_span_closes_when_the_process_crashes() {
        assert_eq!(read("at 1s pause n1 for 9s"), [(SpanKind::Paused, 1, 10)]);
        assert_eq!(read("at 1s pause n1 for 9s\nat 2s kill n2\nat 4s kill n1"), [(SpanKind::Paused, 1, 4)]);
        assert_eq!(read("at 1s pause n1 for 3s\nat 9s power off n1"), [(SpanKind::Paused, 1, 4)]);
    }

    #[test]
    fn clock_and_disk_spans_last_until_repaired() {
        let plan = "at 1s clock n1 fast 5 per mille\nat 2s clock n1 slow 5 per mille\nat 4s clock n1 true";
        assert_eq!(read(plan), [(SpanKind::Clock, 1, 2), (SpanKind::Clock, 2, 4)]);
        assert_eq!(read("at 1s disk full n1\nat 3s disk free n2"), [(SpanKind::DiskFull, 1, 100)]);
        assert_eq!(read("at 1s disk full n1\nat 3s disk free n1"), [(SpanKind::DiskFull, 1, 3)]);
    }
}
