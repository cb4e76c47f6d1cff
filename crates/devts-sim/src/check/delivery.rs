//! Checks the delivery guarantees of events, both during a run and at its end.

#[cfg(test)]
mod tests;
mod violation;

pub use violation::Violation;

use super::LifeId;

/// The maximum number of violations to store. Further violations are only counted, because a single bug can
/// trigger millions of them.
const MAX_VIOLATIONS: usize = 100;

/// Whether a run may have gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gaps {
    /// Events may be lost as long as they are reported as a gap.
    Allowed,
    /// Every gap is a [`Violation::GapForbidden`]. Use this for runs in which no node is disconnected for
    /// longer than its peers retain events.
    Forbidden,
}

/// Checks that every node handles each origin's events exactly once and in order, or is notified of a gap.
///
/// Record all operations in the order in which they occur: an emit before the event is handled, and a node's
/// join before anything else that it does. Each origin's sequence numbers start at 1. After a violation the
/// checker accepts the offending operation and continues, so that one bug does not cause a cascade of
/// violations.
///
/// ```
/// use devts_sim::check::LifeId;
/// use devts_sim::check::delivery::{Delivery, Gaps};
///
/// let n1 = LifeId::new(0, 0);
/// let n3 = LifeId::new(2, 0);
/// let mut delivery = Delivery::new();
/// delivery.joined(n3, []);
/// (1..=9).for_each(|number| delivery.emitted(n1, number));
/// delivery.handled(n3, n1, 1, 6); // the events 1 to 6
/// delivery.handled(n3, n1, 9, 1);
///
/// let found = delivery.finish(&[n1, n3], Gaps::Allowed);
/// assert_eq!(found[0].to_string(), "n3 handled 9 of n1 after 6: 7..8 are missing, without a gap");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// Maps a machine and boot number to an index into `lives` plus one. 0 means unknown.
    indexes: Vec<Vec<u32>>,
    lives: Vec<ProcessRecord>,
    /// A logical clock that orders emits and joins.
    step: u64,
    gaps: Vec<Violation>,
    violations: Vec<Violation>,
    /// The number of violations that were not stored.
    more: u64,
}

#[derive(Clone, Debug)]
struct ProcessRecord {
    id: LifeId,
    emitted: u64,
    /// The logical time of the incarnation's latest emit.
    last_emit: u64,
    /// The logical time at which the incarnation joined.
    joined: Option<u64>,
    stopped: bool,
    /// For each origin, the highest sequence number that is accounted for: handled, restored from a snapshot,
    /// reported as a gap, or emitted before the join.
    known: Vec<u64>,
}

impl Delivery {
    /// Creates a checker.
    pub fn new() -> Delivery {
        Delivery::default()
    }

    /// Records that `origin` emitted the event with this sequence number.
    pub fn emitted(&mut self, origin: LifeId, number: u64) {
        let index = self.index(origin);
        self.step += 1;
        let life = &mut self.lives[index];
        let before = life.emitted;
        let stopped = life.stopped;
        life.emitted = number.max(before);
        life.last_emit = self.step;
        if number != before + 1 {
            self.report(Violation::Numbered { origin, number, after: before });
        }
        if stopped {
            self.report(Violation::AfterStop { life: origin, what: format!("emitted {number}") });
        }
    }

    /// Records that `receiver` joined. It is not expected to handle events up to the sequence numbers in
    /// `baseline`.
    pub fn joined(&mut self, receiver: LifeId, baseline: impl IntoIterator<Item = (LifeId, u64)>) {
        let index = self.index(receiver);
        self.step += 1;
        if self.lives[index].joined.replace(self.step).is_some() {
            self.report(Violation::JoinedTwice { receiver });
        }
        self.advance_to(receiver, baseline);
    }

    /// Records that `receiver` consumed `count` events from `origin`, starting at `first`. Include events for
    /// which the receiver has no handler.
    pub fn handled(&mut self, receiver: LifeId, origin: LifeId, first: u64, count: u64) {
        if let Some(more) = count.checked_sub(1) {
            self.account(receiver, origin, first, first + more, true);
        }
    }

    /// Records that `receiver` was notified of a gap covering `first..=last` from `origin`.
    pub fn gap(&mut self, receiver: LifeId, origin: LifeId, first: u64, last: u64) {
        if last < first {
            return self.report(Violation::EmptyGap { receiver, origin, first, last });
        }
        self.account(receiver, origin, first, last, false);
        self.gaps.push(Violation::GapForbidden { receiver, origin, first, last });
    }

    /// Records that `receiver` restored or merged a snapshot with the given version vector.
    ///
    /// Events beyond the vector that the receiver has already handled still count as handled.
    pub fn restored(&mut self, receiver: LifeId, vector: impl IntoIterator<Item = (LifeId, u64)>) {
        let index = self.index(receiver);
        if self.check_active(index, || "restored a state".to_owned()) {
            self.advance_to(receiver, vector);
        }
    }

    /// Records that the process `life` left the cluster or crashed.
    pub fn stopped(&mut self, life: LifeId) {
        let index = self.index(life);
        self.lives[index].stopped = true;
    }

    /// Returns the first 100 violations found so far, oldest first. [`finish`](Delivery::finish) also reports
    /// how many more there were.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Runs the final checks and returns all violations. Call this once all faults are healed and no events
    /// are in flight.
    ///
    /// Every process in `alive` must have handled all events from the other live processes, or been notified
    /// of a gap. For an origin that has exited, all processes that joined before its last emit must agree on
    /// its events.
    pub fn finish(&self, alive: &[LifeId], rule: Gaps) -> Vec<Violation> {
        let mut found = self.violations.clone();
        if rule == Gaps::Forbidden {
            found.extend(self.gaps.iter().cloned());
        }
        let receivers: Vec<&ProcessRecord> =
            alive.iter().filter_map(|id| self.life(*id)).filter(|l| !l.stopped).collect();
        let absent = alive.iter().filter(|id| self.life(**id).is_none_or(|life| life.joined.is_none()));
        found.extend(absent.map(|receiver| Violation::NeverJoined { receiver: *receiver }));
        for (index, origin) in self.lives.iter().enumerate() {
            if alive.contains(&origin.id) {
                found.extend(receivers.iter().filter_map(|receiver| lost(receiver, origin, index)));
            } else {
                found.extend(disagreements(&receivers, origin, index));
            }
        }
        if self.more > 0 {
            found.push(Violation::More { count: self.more });
        }
        found
    }

    /// Records a range of events that was handled or reported as a gap. The range must directly follow the
    /// receiver's position.
    fn account(&mut self, receiver: LifeId, origin: LifeId, first: u64, last: u64, came: bool) {
        let receiver_index = self.index(receiver);
        let origin_index = self.index(origin);
        let emitted = self.lives[origin_index].emitted;
        let slot = self.lives[receiver_index].position_mut(origin_index);
        let known = *slot;
        *slot = known.max(last.min(emitted));
        let usual = first == known + 1 && last <= emitted;
        let life = &self.lives[receiver_index];
        if usual && life.joined.is_some() && !life.stopped {
            return;
        }
        let describe = || format!("{} {first} of {origin}", if came { "handled" } else { "got a gap for" });
        if !self.check_active(receiver_index, describe) {
            return;
        }
        if last > emitted || first == 0 {
            self.report(Violation::FromNowhere { receiver, origin, first, last, emitted, came });
        } else if first <= known {
            let twice = Violation::Twice { receiver, origin, number: first, known };
            let gap_of_known = Violation::GapOfKnown { receiver, origin, first, last, known };
            self.report(if came { twice } else { gap_of_known });
        } else if first > known + 1 && receiver != origin {
            // A node handles only those of its own events that it also delivers to itself, so skipping its
            // own events is not a violation.
            self.report(Violation::OutOfOrder { receiver, origin, number: first, after: known, came });
        }
    }

    fn advance_to(&mut self, receiver: LifeId, vector: impl IntoIterator<Item = (LifeId, u64)>) {
        let receiver_index = self.index(receiver);
        for (origin, last) in vector {
            let origin_index = self.index(origin);
            let emitted = self.lives[origin_index].emitted;
            let known = self.lives[receiver_index].position_mut(origin_index);
            *known = (*known).max(last.min(emitted));
            if last > emitted {
                self.report(Violation::VectorFromNowhere { receiver, origin, last, emitted });
            }
        }
    }

    /// Returns whether the incarnation has joined and not yet stopped, and reports a violation otherwise.
    fn check_active(&mut self, index: usize, describe: impl Fn() -> String) -> bool {
        let life = &self.lives[index];
        let joined = life.joined.is_some();
        let stopped = life.stopped;
        let life = life.id;
        if stopped {
            self.report(Violation::AfterStop { life, what: describe() });
        } else if !joined {
            self.report(Violation::BeforeJoining { life, what: describe() });
        }
        joined && !stopped
    }

    fn report(&mut self, violation: Violation) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(violation);
        } else {
            self.more += 1;
        }
    }

    fn life(&self, id: LifeId) -> Option<&ProcessRecord> {
        let index = *self.indexes.get(usize::from(id.machine))?.get(usize::from(id.boot))?;
        self.lives.get((index as usize).checked_sub(1)?)
    }

    fn index(&mut self, id: LifeId) -> usize {
        let machine = usize::from(id.machine);
        let boot = usize::from(id.boot);
        match self.indexes.get(machine).and_then(|boots| boots.get(boot)) {
            Some(index) if *index > 0 => *index as usize - 1,
            _ => self.add(id, machine, boot),
        }
    }

    fn add(&mut self, id: LifeId, machine: usize, boot: usize) -> usize {
        if self.indexes.len() <= machine {
            self.indexes.resize(machine + 1, Vec::new());
        }
        let boots = &mut self.indexes[machine];
        if boots.len() <= boot {
            boots.resize(boot + 1, 0);
        }
        self.lives.push(ProcessRecord {
            id,
            emitted: 0,
            last_emit: 0,
            joined: None,
            stopped: false,
            known: Vec::new(),
        });
        boots[boot] = self.lives.len() as u32;
        self.lives.len() - 1
    }
}

impl ProcessRecord {
    fn position(&self, origin: usize) -> u64 {
        self.known.get(origin).copied().unwrap_or(0)
    }

    fn position_mut(&mut self, origin: usize) -> &mut u64 {
        if self.known.len() <= origin {
            self.known.resize(origin + 1, 0);
        }
        &mut self.known[origin]
    }
}

fn lost(receiver: &ProcessRecord, origin: &ProcessRecord, index: usize) -> Option<Violation> {
    let known = receiver.position(index);
    let owed = receiver.joined.is_some() && receiver.id != origin.id && known < origin.emitted;
    owed.then_some(Violation::Lost {
        receiver: receiver.id,
        origin: origin.id,
        first: known + 1,
        last: origin.emitted,
    })
}

/// Finds receivers that joined before a stopped origin's last emit but have seen fewer of its events than
/// another receiver has.
fn disagreements(receivers: &[&ProcessRecord], origin: &ProcessRecord, index: usize) -> Vec<Violation> {
    let joined_in_time = |life: &&&ProcessRecord| life.joined.is_some_and(|joined| joined < origin.last_emit);
    let witnesses: Vec<&&ProcessRecord> = receivers.iter().filter(joined_in_time).collect();
    let Some(most) = witnesses.iter().max_by_key(|life| (life.position(index), std::cmp::Reverse(life.id)))
    else {
        return Vec::new();
    };
    let less = witnesses.iter().filter(|life| life.position(index) < most.position(index));
    let disagree = |life: &&&ProcessRecord| Violation::Disagree {
        origin: origin.id,
        receiver: life.id,
        last: life.position(index),
        other: most.id,
        most: most.position(index),
    };
    less.map(disagree).collect()
}
