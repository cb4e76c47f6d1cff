//! `Check`: a linearizability checker for simulation tests. The Raft log supplies the order to verify, so no
//! search is needed.

mod reference;

use super::Machine;
use super::erased::{AnyReply, MachineType};
use super::events::announcer::Audit;
use super::events::collector::{Collected, describe};
use super::replay::{DecodedMachine, Input};
use crate::error::StoreError;
use crate::support::sync::lock;
use reference::{Hashes, Outcome, Reference, Step};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

/// A linearizability checker for a state machine in a simulated cluster.
///
/// Give it to every node with [`Store::check`](crate::Store::check). Clones share their state. It
/// verifies that:
///
/// - After each command, every node has the same state, reply, events and pending timers as a reference
///   instance, even across restarts. So no timer is lost, and none fires twice.
/// - No command depends on a field that is not serialized. Before each command, the reference state is
///   encoded and decoded, and the command must have the same effect on that copy. A cache that `apply`
///   rebuilds passes, and so does a field that only reads use. Above 64 KiB, only some commands get a copy,
///   so keep the state of a test small.
/// - The state can be stored after each command. It cannot if it holds a time before 1970, for example, or a
///   value that its own `Deserialize` refuses.
/// - A [cheap copy](Machine::cheap_copy) equals the state, and the next command leaves it unchanged.
/// - A node omits no events of a command without sending `Lagged` to its subscribers, and repeats none unless
///   it has lost its Raft log.
/// - Each command is applied at most once, and never after an error that says it was not applied.
/// - A command or read that starts after another one has completed is ordered after it.
/// - The commands of one node are applied in the order of their calls, unless one has waited for an upgrade
///   or for space.
///
/// States, replies and events may contain a `HashMap`. A `HashSet` in a state or an event is reported,
/// because it is encoded like a list, in an order that differs between nodes. A map that keeps its order,
/// such as an `IndexMap`, must have the same order in the states of all nodes once it has 16 entries. That is
/// not checked for one that is flattened beside other fields, or directly inside an internally tagged
/// variant.
///
/// # Examples
///
/// ```
/// use devts::sim::{Faults, Sim};
/// use devts_store::{Check, Machine, Store};
///
/// fn is_linearizable<M: Machine>(sim: &mut Sim<Store<M>>) {
///     let check = Check::<M>::default();
///     let recorder = check.clone();
///     sim.processes(3, move |process, _place| {
///         let recorder = recorder.clone();
///         async move {
///             let store = Store::on(process.disk("store")?).machine::<M>().check(&recorder);
///             Ok(process.join(store))
///         }
///     });
///     sim.faults(Faults::all());
///     sim.always("the machine is linearizable", move || check.verdict());
/// }
/// ```
#[derive(Debug, Default)]
pub struct Check<M: Machine>(Arc<Mutex<Record<M>>>);

#[derive(Debug, Default)]
struct Record<M> {
    /// The reference applies each command when the first node does.
    reference: Reference<M>,
    /// The hashes of the reference's outcome of each command, by its index.
    results: BTreeMap<u64, Hashes>,
    /// The indexes of the commands that have announced an event.
    announcing: BTreeSet<u64>,
    /// For each command id, the highest index that any caller had seen when the call started.
    seen_at_start: BTreeMap<u64, u64>,
    /// The log index of each applied command, by id.
    applied_at: BTreeMap<u64, u64>,
    /// For each call that must not be overtaken, the sequence of calls that it belongs to, and a number that
    /// grows with each call.
    places: BTreeMap<u64, (u64, usize)>,
    /// For each sequence, the highest number of an applied command, and the index of that command.
    last_in_sequence: BTreeMap<u64, (usize, u64)>,
    /// Calls that failed and were definitely not applied.
    definitely_failed: BTreeSet<u64>,
    /// The highest index that any caller has seen.
    highest_seen: u64,
    violation: Option<String>,
}

impl<M: Machine> Clone for Check<M> {
    fn clone(&self) -> Check<M> {
        Check(self.0.clone())
    }
}

impl<M: Machine> Record<M> {
    fn verify(&mut self, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.violation.get_or_insert_with(text);
        }
    }

    /// Verifies the place of a command in the Raft log, when the first node has applied it.
    fn verify_position(&mut self, id: u64, index: u64) {
        let seen_at_start = self.seen_at_start.get(&id).copied();
        let earlier = self.applied_at.insert(id, index);
        self.verify(earlier.is_none(), || format!("command {index} was already applied at {earlier:?}"));
        self.verify(seen_at_start < Some(index), || {
            format!(
                "command {index} is ordered before index {seen_at_start:?}, which completed before it started"
            )
        });
        self.verify_order(id, index);
        let has_failed = self.definitely_failed.contains(&id);
        self.verify(!has_failed, || format!("command {index} was applied after it had definitely failed"));
    }

    fn verify_outcome(&mut self, index: u64, Outcome { hashes, outputs, .. }: &Outcome) {
        let Hashes { digest, map_order } = *hashes;
        let expected = self.results[&index];
        self.verify(digest.content == expected.digest.content, || {
            format!("two nodes differ after command {index}: {outputs}")
        });
        self.verify(digest.order == expected.digest.order, || {
            format!(
                "two nodes differ after command {index}, but only in the order of a list or a set in their \
                 state. Replace a `HashSet` with a `BTreeSet`, and do not iterate over a `HashMap` in `apply`"
            )
        });
        self.verify(map_order == expected.map_order, || {
            format!(
                "two nodes differ after command {index}, but only in the order of a map that keeps its order, \
                 such as an `IndexMap`. Do not iterate over a `HashMap` or a `HashSet` in `apply`, even if it \
                 is part of the command"
            )
        });
    }

    fn verify_order(&mut self, id: u64, index: u64) {
        let Some((sequence, number)) = self.places.remove(&id) else { return };
        let (last_number, last_index) =
            self.last_in_sequence.insert(sequence, (number, index)).unwrap_or_default();
        self.verify(last_number < number, || {
            format!(
                "command {last_index} has overtaken command {index}, which the same node had called first"
            )
        });
    }
}

impl<M: Machine> Check<M> {
    /// Returns `Ok` if no violation has been observed so far.
    ///
    /// # Errors
    ///
    /// Returns a description of the first violation.
    pub fn verdict(&self) -> Result<(), String> {
        self.lock().violation.clone().map_or(Ok(()), Err)
    }

    /// Returns the number of timers that are pending after the last command that any node has applied.
    ///
    /// Use it with `Sim::eventually` to check that all timers fire.
    pub fn pending_timers(&self) -> usize {
        self.lock().reference.pending_timers()
    }

    fn lock(&self) -> MutexGuard<'_, Record<M>> {
        lock(&self.0)
    }
}

/// The observations that a node reports to a [`Check`].
pub(crate) trait Verifier: Send + Sync {
    /// The node has detected a violation itself.
    fn fail(&self, text: &str);
    /// The highest log index that any caller has seen.
    fn highest_seen(&self) -> u64;
    /// A caller submits the command with this id. All calls of one process of a node have the same
    /// `sequence`.
    fn call_started(&self, id: u64, sequence: u64);
    /// The command waits for an upgrade or for space, so later ones may overtake it.
    fn call_stepped_aside(&self, id: u64);
    /// The node has applied a command or a tick.
    fn applied(&self, input: &Input<'_>, machine: &DecodedMachine, reply: &dyn AnyReply, events: &Collected);
    /// Returns the audit for the subscribers of one process of a node.
    fn audit(&self) -> Box<dyn Audit>;
    /// A caller has received its reply, or this error.
    fn call_ended(&self, id: u64, error: Option<&StoreError>);
    /// A read that started when `highest_seen` was the highest index seen has observed the state at `index`.
    fn read(&self, highest_seen: u64, index: u64);
}

impl<M: Machine> Verifier for Check<M> {
    fn fail(&self, text: &str) {
        self.lock().verify(false, || text.into());
    }

    fn highest_seen(&self) -> u64 {
        self.lock().highest_seen
    }

    fn call_started(&self, id: u64, sequence: u64) {
        let mut record = self.lock();
        let highest_seen = record.highest_seen;
        record.seen_at_start.insert(id, highest_seen);
        let number = record.seen_at_start.len();
        record.places.insert(id, (sequence, number));
    }

    fn call_stepped_aside(&self, id: u64) {
        self.lock().places.remove(&id);
    }

    fn applied(&self, input: &Input<'_>, machine: &DecodedMachine, reply: &dyn AnyReply, events: &Collected) {
        let Input { id, index, .. } = *input;
        let events = match events {
            Ok(events) => events,
            Err(why) => return self.fail(why),
        };
        let outcome =
            Outcome::new(MachineType::of::<M>(), &*machine.state, &machine.timers, describe(reply, events));
        let mut record = self.lock();
        if record.results.contains_key(&index) {
            return record.verify_outcome(index, &outcome);
        }
        let Ok(Step { hashes, has_events, violation }) = record.reference.apply(input) else { return };
        record.results.insert(index, hashes);
        if has_events {
            record.announcing.insert(index);
        }
        record.verify_position(id, index);
        // If this node differs too, a restart is not the cause.
        record.verify_outcome(index, &outcome);
        record.violation = record.violation.take().or(violation);
    }

    fn audit(&self) -> Box<dyn Audit> {
        Box::new(Subscriber { check: self.clone(), received: 0 })
    }

    fn call_ended(&self, id: u64, error: Option<&StoreError>) {
        let mut record = self.lock();
        let index = record.applied_at.get(&id).copied();
        match error {
            None => record.highest_seen = record.highest_seen.max(index.unwrap_or_default()),
            Some(StoreError::Unknown | StoreError::Stopped) => {}
            Some(error) => {
                record.definitely_failed.insert(id);
                record.verify(index.is_none(), || {
                    format!("command {index:?} was applied, but its caller got a definite failure: {error}")
                });
            }
        }
    }

    fn read(&self, highest_seen: u64, index: u64) {
        let mut record = self.lock();
        record.highest_seen = record.highest_seen.max(index);
        record.verify(highest_seen <= index, || {
            format!("stale read: it saw index {index} after {highest_seen} had completed")
        });
    }
}

/// A subscriber to all events of one node.
struct Subscriber<M: Machine> {
    check: Check<M>,
    /// The command after which its next events must continue.
    received: u64,
}

impl<M: Machine> Audit for Subscriber<M> {
    fn on_events(&mut self, index: u64) {
        let received = std::mem::replace(&mut self.received, index);
        let mut record = self.check.lock();
        record.verify(received < index, || format!("a node has repeated the events of command {index}"));
        let missed = record.announcing.range(received + 1..).next().copied().filter(|next| *next < index);
        if let Some(missed) = missed {
            record.verify(false, || format!("a node has omitted the events of command {missed} silently"));
        }
    }

    fn on_lagged(&mut self, index: u64) {
        self.received = self.received.max(index); // `Lagged` alone excuses no repeat
    }

    fn on_history_lost(&mut self) {
        self.received = 0;
    }
}
