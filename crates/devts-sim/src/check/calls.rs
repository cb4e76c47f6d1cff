//! Checks the guarantees of sends and requests, both during a run and at its end.

#[cfg(test)]
mod tests;
mod violation;

pub use violation::Violation;

use super::LifeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of violations to store. Further violations are only counted.
const MAX_VIOLATIONS: usize = 100;

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The caller received a response, so the handler ran.
    Replied,
    /// The caller received an error. The handler may or may not have run.
    Failed,
}

/// A checker for sends and requests.
///
/// A send must arrive at most once and in order, or be reported as undeliverable. A request must complete
/// exactly once, by its deadline.
///
/// Record all operations in the order in which they occur. Sends from one process to one machine must have
/// increasing numbers, and request ids must be unique within the run. Times are measured from the start of
/// the run.
///
/// ```
/// use devts_sim::check::LifeId;
/// use devts_sim::check::calls::{Answer, Calls};
/// use std::time::Duration;
///
/// let n1 = LifeId::new(0, 0);
/// let n2 = LifeId::new(1, 0);
/// let at = Duration::from_millis;
/// let mut calls = Calls::new(at(5)); // tolerates responses up to 5 ms after their deadline
/// calls.sent(n1, n2, 1);
/// calls.sent(n1, n2, 2);
/// calls.received(n1, n2, 2);
/// calls.asked(7, n1, at(1_000));
/// calls.answered(7, Answer::Failed, at(1_200));
///
/// let found: Vec<String> = calls.finish(&[n1, n2], at(9_000)).iter().map(ToString::to_string).collect();
/// assert_eq!(found[0], "request 7 of n1 ended at 1.200s, 0.200s after its deadline");
/// assert_eq!(found[1], "send 1 from n1 to n2 neither arrived nor was reported undeliverable");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Calls {
    slack: Duration,
    pairs: BTreeMap<(LifeId, LifeId), Vec<Sent>>,
    /// The highest send number received, for each pair of sending and receiving incarnation.
    arrived: BTreeMap<(LifeId, LifeId), u64>,
    requests: BTreeMap<u64, Request>,
    violations: Vec<Violation>,
    more: u64,
}

#[derive(Clone, Debug)]
struct Sent {
    number: u64,
    received: bool,
    reported_undeliverable: bool,
}

#[derive(Clone, Debug)]
struct Request {
    by: LifeId,
    deadline: Duration,
    ran: bool,
    answer: Option<Answer>,
}

impl Calls {
    /// Creates a checker that tolerates responses up to `slack` after their deadline, to allow for timer
    /// imprecision.
    pub fn new(slack: Duration) -> Calls {
        Calls { slack, ..Calls::default() }
    }

    /// Records that a send was accepted. `to` is the latest process of the receiving machine.
    pub fn sent(&mut self, from: LifeId, to: LifeId, number: u64) {
        let sends = self.pairs.entry((from, to)).or_default();
        let after = sends.last().map_or(0, |send| send.number);
        if number > after {
            sends.push(Sent { number, received: false, reported_undeliverable: false });
        } else {
            self.report(Violation::Numbered { from, to, number, after });
        }
    }

    /// Records that a send reached its handler.
    pub fn received(&mut self, from: LifeId, to: LifeId, number: u64) {
        let Some(send) = self.find(from, to, number) else {
            return self.report(Violation::FromNowhere { from, to, number });
        };
        if std::mem::replace(&mut send.received, true) {
            return self.report(Violation::Twice { from, to, number });
        }
        let last = self.arrived.entry((from, to)).or_default();
        let after = *last;
        *last = after.max(number);
        if number < after {
            self.report(Violation::OutOfOrder { from, to, number, after });
        }
    }

    /// Records that a send was reported as undeliverable. Such a send may have arrived anyway, or may still
    /// arrive.
    pub fn told_undeliverable(&mut self, from: LifeId, to: LifeId, number: u64) {
        let Some(send) = self.find(from, to, number) else {
            return self.report(Violation::ToldFromNowhere { from, to, number });
        };
        if std::mem::replace(&mut send.reported_undeliverable, true) {
            self.report(Violation::ToldTwice { from, to, number });
        }
    }

    /// Records that `by` made a request with this deadline.
    pub fn asked(&mut self, id: u64, by: LifeId, deadline: Duration) {
        let request = Request { by, deadline, ran: false, answer: None };
        if self.requests.insert(id, request).is_some() {
            self.report(Violation::AskedTwice { id });
        }
    }

    /// Records that the handler of a request ran.
    pub fn ran(&mut self, id: u64) {
        let violation = match self.requests.get_mut(&id) {
            None => Some(Violation::RanFromNowhere { id }),
            Some(request) => {
                let by = request.by;
                std::mem::replace(&mut request.ran, true).then_some(Violation::RanTwice { id, by })
            }
        };
        violation.into_iter().for_each(|violation| self.report(violation));
    }

    /// Records that a request completed.
    pub fn answered(&mut self, id: u64, answer: Answer, at: Duration) {
        let slack = self.slack;
        let Some(request) = self.requests.get_mut(&id) else {
            return self.report(Violation::AnswerFromNowhere { id });
        };
        let by = request.by;
        let ran = request.ran;
        let late = at.saturating_sub(request.deadline);
        if request.answer.replace(answer).is_some() {
            return self.report(Violation::AnsweredTwice { id, by });
        }
        if answer == Answer::Replied && !ran {
            self.report(Violation::RepliedUnrun { id, by });
        }
        if late > slack {
            self.report(Violation::Late { id, by, at, late });
        }
    }

    /// Returns the first 100 violations found so far, oldest first. [`finish`](Calls::finish) also reports
    /// how many more there were.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Runs the final checks and returns all violations. Call this once all faults are healed and no messages
    /// are in flight.
    ///
    /// Every send between two processes in `alive` must have arrived or been reported as undeliverable. Every
    /// request that these processes made must have completed if its deadline has passed.
    pub fn finish(&self, alive: &[LifeId], now: Duration) -> Vec<Violation> {
        let mut found = self.violations.clone();
        for ((from, to), sends) in &self.pairs {
            if alive.contains(from) && alive.contains(to) {
                let silent = sends.iter().filter(|send| !send.received && !send.reported_undeliverable);
                found.extend(silent.map(|send| Violation::Silence {
                    from: *from,
                    to: *to,
                    number: send.number,
                }));
            }
        }
        for (id, request) in &self.requests {
            let due = request.deadline + self.slack < now;
            if request.answer.is_none() && due && alive.contains(&request.by) {
                found.push(Violation::Unanswered { id: *id, by: request.by, deadline: request.deadline });
            }
        }
        if self.more > 0 {
            found.push(Violation::More { count: self.more });
        }
        found
    }

    /// Looks up a send by its number. Earlier incarnations of the receiver are searched too, because a send
    /// may be delivered after the receiver has restarted.
    fn find(&mut self, from: LifeId, to: LifeId, number: u64) -> Option<&mut Sent> {
        let first = LifeId { boot: 0, ..to };
        let pairs = self.pairs.range_mut((from, first)..=(from, to)).rev();
        pairs.map(|(_, sends)| sends).find_map(|sends| {
            let index = sends.binary_search_by_key(&number, |send| send.number).ok()?;
            Some(&mut sends[index])
        })
    }

    fn report(&mut self, violation: Violation) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(violation);
        } else {
            self.more += 1;
        }
    }
}
