//! Computes when each node of a scenario is running, in order to reject expectations that cannot be checked.

use super::error::Reason;
use super::parts::{Action, Condition, Expectation, Story, Who};
use crate::fault::{Fault, MachineId, Nodes};
use std::time::Duration;

/// For each machine, the sorted times at which its node starts or stops.
pub(super) struct Presence(Vec<Vec<(Duration, Change)>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Start,
    Stop,
}

type Span = (Duration, Duration);

impl Presence {
    pub(super) fn of(story: &Story) -> Presence {
        let mut machines = vec![Vec::new(); story.machines];
        machines
            .iter_mut()
            .take(story.nodes)
            .for_each(|changes| changes.push((Duration::ZERO, Change::Start)));
        for line in &story.steps {
            let changes = changes(&line.is.action);
            let (pause, until) =
                line.is.again.unwrap_or((story.lasts, line.is.from + Duration::from_nanos(1)));
            let mut at = line.is.from;
            while !changes.is_empty() && at < until {
                for (who, change) in &changes {
                    let meant = machines.iter_mut().enumerate().filter(|(id, _)| who.holds(MachineId(*id)));
                    meant.for_each(|(_, machine)| machine.push((at, *change)));
                }
                at += pause;
            }
        }
        machines.iter_mut().for_each(|changes| changes.sort_by_key(|(at, _)| *at));
        Presence(machines)
    }

    /// Returns whether the node is running at any point in the inclusive time range.
    fn is_running(&self, node: MachineId, (first, last): Span) -> bool {
        let Some(changes) = self.0.get(node.0) else { return false };
        let before = changes
            .iter()
            .rev()
            .find(|(at, _)| *at <= first)
            .is_some_and(|(_, change)| *change == Change::Start);
        before || changes.iter().any(|(at, change)| *change == Change::Start && *at >= first && *at <= last)
    }

    /// Checks that each named node is running at some point in the range. For `everybody`, one node is
    /// enough.
    fn check_running(&self, who: &Who, span: Span) -> Result<(), Reason> {
        match who {
            Who::Named(nodes) => match nodes.iter().find(|node| !self.is_running(*node, span)) {
                Some(node) => Err(Reason::NotThere { node: Some(node), at: span.1 }),
                None => Ok(()),
            },
            Who::All { .. } => {
                let mut meant = (0..self.0.len()).map(MachineId).filter(|node| who.holds(*node));
                match meant.any(|node| self.is_running(node, span)) {
                    true => Ok(()),
                    false => Err(Reason::NotThere { node: None, at: span.1 }),
                }
            }
        }
    }

    /// Checks that an expectation refers only to nodes and traffic that exist.
    pub(super) fn check(&self, story: &Story, expectation: &Expectation) -> Result<(), Reason> {
        let has_traffic = |verb, does: &dyn Fn(&Action) -> bool| match story.has_action(does) {
            true => Ok(()),
            false => Err(Reason::NothingSaid { verb }),
        };
        match expectation {
            Expectation::By { at, what } => self.condition(what, (*at, *at), (Duration::ZERO, *at)),
            Expectation::Never { after, before, what } => {
                self.condition(what, (*after, *before), (Duration::ZERO, *before))
            }
            Expectation::AtMost { who, after, before, .. } => self.check_running(who, (*after, *before)),
            Expectation::Events { of, by, .. } => {
                self.check_running(by, (story.lasts, story.lasts))?;
                has_traffic(
                    "emits",
                    &|action| matches!(action, Action::Emit { who, .. } if overlap(who, of, story)),
                )
            }
            Expectation::Sends { of, .. } => has_traffic(
                "sends",
                &|action| matches!(action, Action::Send { who, .. } if overlap(who, of, story)),
            ),
            Expectation::Requests { of, .. } => has_traffic(
                "asks",
                &|action| matches!(action, Action::Ask { who, .. } if overlap(who, of, story)),
            ),
        }
    }

    /// Checks the nodes of a condition. `now` is the range in which it is evaluated, and `until` extends that
    /// range back to the start of the scenario.
    fn condition(&self, what: &Condition, now: Span, until: Span) -> Result<(), Reason> {
        match what {
            Condition::Sees { who, whom, .. } | Condition::SeesOnly { who, whom } => {
                self.check_running(who, now)?;
                self.check_running(whom, until)
            }
            Condition::Told { who, of, .. } => {
                self.check_running(who, until)?;
                of.as_ref().map_or(Ok(()), |of| self.check_running(of, until))
            }
            Condition::Stopped { who } => self.check_running(who, until),
        }
    }
}

/// Returns whether the two sets can have a node in common.
pub(super) fn overlap(a: &Who, b: &Who, story: &Story) -> bool {
    (0..story.machines).map(MachineId).any(|node| a.holds(node) && b.holds(node))
}

fn changes(action: &Action) -> Vec<(Who, Change)> {
    match action {
        Action::Join { who, .. } => vec![(who.clone(), Change::Start)],
        Action::Leave(who) => vec![(who.clone(), Change::Stop)],
        Action::Faults(faults) => faults.iter().filter_map(change).collect(),
        _ => Vec::new(),
    }
}

fn change(fault: &Fault) -> Option<(Who, Change)> {
    let named = |node: &MachineId| Who::Named(Nodes::from(*node));
    match fault {
        Fault::Kill { node } | Fault::PowerOff { node } => Some((named(node), Change::Stop)),
        Fault::Start { node } => Some((named(node), Change::Start)),
        _ => None,
    }
}
