//! Fixed plans, with the numbers of events that their nodes must have handled and reported.

use super::nodes::Kind::{self, Ledger, Mailer, Pager, Shop};
use super::oracles::is_false;
use super::plan::{DAY, Ending, Plan, Slot, Step};
use super::records::Records;
use super::simulation;

fn in_memory(kind: Kind) -> Slot {
    Slot {
        kind,
        has_data: false,
        has_fixed_id: false,
        is_event_sourced: false,
        ignores_others: false,
        clock_error: 0,
    }
}

fn on_disk(kind: Kind) -> Slot {
    Slot { has_data: true, ..in_memory(kind) }
}

fn with_fixed_id(slot: Slot) -> Slot {
    Slot { has_fixed_id: true, ..slot }
}

/// Writes a plan.
struct Script(Plan);

impl Script {
    /// Starts the first `running` slots.
    fn new<const N: usize>(slots: [Slot; N], running: usize) -> Script {
        let script = Script(Plan { seed: 1, slots: slots.to_vec(), steps: Vec::new() });
        (0..running).fold(script, Script::start)
    }

    fn then(mut self, step: Step) -> Script {
        self.0.steps.push(step);
        self
    }

    fn start_on(self, slot: usize, volume: usize) -> Script {
        self.then(Step::Start { slot, volume }).then(Step::AwaitStarts)
    }

    fn start(self, slot: usize) -> Script {
        self.start_on(slot, 0)
    }

    fn stop(self, slot: usize) -> Script {
        self.then(Step::Stop { slot, ending: Ending::Graceful })
    }

    fn kill(self, slot: usize) -> Script {
        self.then(Step::Stop { slot, ending: Ending::Kill })
    }

    /// Restarts the slots one after another.
    fn release<const N: usize>(self, slots: [usize; N]) -> Script {
        slots.into_iter().fold(self, |script, slot| script.stop(slot).start(slot))
    }

    fn emit(self, slot: usize, count: u64) -> Script {
        self.then(Step::Emit { slot, count })
    }

    fn hours(self, hours: u64) -> Script {
        self.then(Step::Wait { seconds: DAY.as_secs() * hours / 24 })
    }

    fn run(self) -> Outcome {
        Outcome(simulation::run(&self.then(Step::Rest).0))
    }
}

struct Outcome(Records);

#[derive(Debug, Default, PartialEq)]
struct Tally {
    handled: usize,
    /// The events that the node would have handled, and has reported as missing.
    reported: usize,
    false_gaps: usize,
}

fn tally(handled: usize, reported: usize) -> Tally {
    Tally { handled, reported, false_gaps: 0 }
}

impl Outcome {
    /// Returns the tally of each node of a kind, in the order of their first starts.
    fn of(&self, kind: Kind) -> Vec<Tally> {
        let Outcome(records) = self;
        let events = records.events.iter();
        let needed = events.filter(|event| kind.handles_events_of(records.node_of(event.origin).kind));
        let tallies = records.nodes_of(kind).map(|node| Tally {
            handled: node.effects.len(),
            reported: needed.clone().filter(|event| node.has_reported(event)).count(),
            false_gaps: node.gaps.iter().filter(|report| is_false(records, node, report)).count(),
        });
        tallies.collect()
    }
}

/// After 100 hours, only members that never met the emitter are left, and they have joined after the others
/// had forgotten it.
#[test]
fn node_that_was_away_for_days_reports_the_events_of_an_emitter_that_it_never_met() {
    for hours in [28, 60, 100] {
        let script = Script::new([in_memory(Shop), in_memory(Shop), on_disk(Mailer)], 3).emit(0, 100).stop(2);
        let script = script.release([0, 1]).emit(0, 100).release([0, 1]).hours(hours);
        let script = if hours == 100 { script.release([0, 1]) } else { script };
        assert_eq!(script.emit(0, 100).start(2).run().of(Mailer), [tally(200, 100)], "{hours} hours");
    }
}

#[test]
fn node_that_was_away_for_days_reports_an_older_emitter_that_had_been_idle() {
    let script = Script::new([in_memory(Shop), in_memory(Shop), on_disk(Mailer)], 3).stop(2);
    let outcome = script.emit(0, 100).release([0, 1]).hours(60).start(2).run();
    assert_eq!(outcome.of(Mailer), [tally(0, 100)]);
}

#[test]
fn node_that_crashed_before_its_first_event_reports_what_it_has_missed() {
    let mailer = Slot { is_event_sourced: true, ..on_disk(Mailer) };
    let script = Script::new([in_memory(Shop), in_memory(Shop), mailer], 3).kill(2);
    let outcome = script.emit(0, 100).release([0, 1]).hours(60).start(2).run();
    assert_eq!(outcome.of(Mailer), [tally(0, 100)]);
}

#[test]
fn node_without_a_state_reports_the_emitters_that_have_expired_during_a_partition() {
    let script = Script::new([in_memory(Shop), in_memory(Shop), in_memory(Pager)], 3);
    let script = script.then(Step::Isolate { slot: 2 }).release([0, 1]).emit(0, 100).release([0, 1]);
    assert_eq!(script.hours(60).run().of(Pager), [tally(0, 100)]);
}

/// The pager also handles the orders, so its type table lists them.
#[test]
fn node_that_was_away_for_days_reports_no_emitter_whose_events_it_does_not_handle() {
    let script = Script::new([in_memory(Shop), in_memory(Pager), on_disk(Mailer)], 3).emit(0, 10).stop(2);
    let script = script.release([1]).emit(1, 100).release([1]).hours(60).release([0, 1]);
    assert_eq!(script.start(2).run().of(Mailer), [tally(10, 0)]);
}

#[test]
fn new_node_reports_no_forgotten_emitter_from_before_its_first_join() {
    let script = Script::new([in_memory(Shop), in_memory(Shop), on_disk(Mailer)], 2).emit(0, 100);
    let script = script.release([0, 1]).hours(60).start(2).stop(2).hours(60);
    assert_eq!(script.start(2).run().of(Mailer), [tally(0, 0)]);
}

/// Only the data directory of the ledger says what its earlier processes have emitted.
#[test]
fn new_kind_of_node_reports_no_old_emitter_whose_events_it_does_not_handle() {
    let script = Script::new([on_disk(Ledger), on_disk(Mailer)], 1).emit(0, 10).release([0]).emit(0, 10);
    let script = script.kill(0).start(0).release([0]).emit(0, 10).hours(30);
    assert_eq!(script.start(1).run().of(Mailer), [tally(0, 0)]);
}

#[test]
fn empty_replacement_does_not_overwrite_a_state_that_the_members_have_forgotten() {
    let script = Script::new([in_memory(Shop), on_disk(Ledger), on_disk(Ledger)], 2).emit(0, 100).stop(1);
    let outcome = script.hours(30).start(2).emit(0, 10).start(1).run();
    assert_eq!(outcome.of(Ledger), [tally(110, 0), tally(110, 100)]);
}

#[test]
fn empty_replacement_does_not_overwrite_a_state_from_before_a_full_restart() {
    let script = Script::new([on_disk(Shop), on_disk(Ledger), on_disk(Ledger)], 2).emit(0, 100).stop(1);
    let outcome = script.release([0]).start(2).emit(0, 10).start(1).run();
    assert_eq!(outcome.of(Ledger), [tally(110, 0), tally(110, 100)]);
}

/// No state has ever had the 100 orders.
#[test]
fn empty_replacement_does_not_hide_what_a_forgotten_node_has_missed() {
    let slots = [with_fixed_id(in_memory(Shop)), in_memory(Pager), on_disk(Ledger), on_disk(Ledger)];
    let script = Script::new(slots, 3).stop(2).hours(60).release([0]).emit(0, 100).release([0]);
    let outcome = script.start(3).emit(0, 10).release([0, 1]).start(2).run();
    assert_eq!(outcome.of(Ledger), [tally(10, 100), tally(10, 100)]);
}

#[test]
fn joiner_beside_a_node_that_has_stepped_aside_gets_its_state_when_it_returns() {
    for emitter in [0, 1] {
        let mailer = with_fixed_id(on_disk(Mailer));
        let script = Script::new([in_memory(Shop), mailer, mailer], 3).emit(emitter, 100);
        let script = script.then(Step::Hang { slot: 1 }).stop(2).start_on(2, 1).kill(1).hours(2);
        let tallies = script.start(1).run().of(Mailer);
        let [restarted, _, joiner] = &tallies[..] else { panic!("{tallies:?}") };
        assert!(restarted.handled >= 100, "{tallies:?}");
        assert_eq!((joiner.handled, joiner.reported), (restarted.handled, 0), "emitter {emitter}");
    }
}

#[test]
fn only_node_in_memory_reports_its_lost_state_after_a_restart_with_a_fixed_id() {
    let script = Script::new([in_memory(Shop), with_fixed_id(in_memory(Mailer))], 2).emit(0, 100);
    assert_eq!(script.release([1]).run().of(Mailer), [tally(100, 0), tally(0, 100)]);
}

/// The joiner restores the snapshot before the returning node has learned what it has missed. With some
/// random seeds, that node is also its sponsor, so its baseline does not show those events either.
#[test]
fn joiner_does_not_hide_what_its_donor_has_missed() {
    for seed in 1..=8 {
        let slots = [in_memory(Shop), in_memory(Shop), on_disk(Mailer), on_disk(Mailer)];
        let script = Script::new(slots, 3).emit(0, 10).stop(2).release([0, 1]).emit(0, 100).release([0, 1]);
        let Script(plan) = script.hours(30).start(2).start(3);
        let outcome = Script(Plan { seed, ..plan }).run();
        assert_eq!(outcome.of(Mailer), [tally(10, 100), tally(10, 100)], "seed {seed}");
    }
}

#[test]
fn returning_node_reports_the_gaps_of_a_snapshot_whose_emitters_are_forgotten() {
    let slots = [in_memory(Shop), in_memory(Shop), on_disk(Mailer), on_disk(Mailer)];
    let script = Script::new(slots, 4).emit(0, 10).stop(2).stop(3).release([0, 1]).emit(0, 100);
    let outcome = script.release([0, 1]).start(2).hours(60).emit(0, 1).start(3).run();
    assert_eq!(outcome.of(Mailer), [tally(11, 100), tally(11, 100)]);
}

/// The shop has just restarted, and has not dropped the events in its journal yet.
#[test]
fn stored_events_of_a_forgotten_emitter_are_sent_with_their_types() {
    let script = Script::new([in_memory(Shop), on_disk(Ledger), on_disk(Mailer)], 3).emit(0, 10).stop(2);
    let script = script.emit(0, 100).release([0]).hours(60).kill(1).start(1);
    assert_eq!(script.start(2).run().of(Mailer), [tally(110, 0)]);
}

/// The ledger has taken no checkpoint since the shop was running.
#[test]
fn new_node_reports_no_forgotten_emitter_that_a_journal_has_kept_through_a_crash() {
    let ledger = Slot { is_event_sourced: true, ..on_disk(Ledger) };
    let script = Script::new([in_memory(Shop), ledger, in_memory(Pager)], 2).emit(0, 100).stop(0).hours(60);
    assert_eq!(script.kill(1).start(2).hours(2).start(1).run().of(Pager), [tally(0, 0)]);
}

/// Each search pauses the handlers, and fetches the state of every replica.
#[test]
fn replicas_that_have_missed_many_expired_emitters_do_not_take_a_snapshot_for_each() {
    let slots = [in_memory(Shop), in_memory(Shop), on_disk(Ledger), on_disk(Ledger)];
    let script = Script::new(slots, 4).stop(2).stop(3);
    let script = (0..20).fold(script, |script, _| script.emit(0, 5).release([0, 1]));
    let outcome = script.hours(80).start(2).start(3).run();
    assert_eq!(outcome.of(Ledger), [tally(0, 100), tally(0, 100)]);
    let snapshots: usize = outcome.0.nodes_of(Ledger).map(|node| node.merged_snapshots).sum();
    assert!(snapshots <= 6, "{snapshots} snapshots were merged");
}

/// The witness has the events neither in its journal nor in a checkpoint.
#[test]
fn node_that_ignores_an_emitter_keeps_its_summary_through_a_crash() {
    let witness = Slot { ignores_others: true, ..on_disk(Shop) };
    let script = Script::new([witness, on_disk(Mailer), in_memory(Pager)], 3).stop(1).emit(2, 100).stop(2);
    let outcome = script.hours(60).kill(0).start(0).hours(60).start(1).run();
    assert_eq!(outcome.of(Mailer), [tally(0, 0)]);
}

#[test]
fn witness_that_has_started_with_a_wrong_clock_dates_later_events_correctly() {
    for clock_error in [-3600, 3600] {
        let witness = Slot { clock_error, ..on_disk(Ledger) };
        let slots = [witness, in_memory(Shop), on_disk(Mailer), in_memory(Pager)];
        let script = Script::new(slots, 3).stop(2).emit(1, 100).stop(1).hours(60);
        let outcome = script.start(2).start(3).run();
        assert_eq!(outcome.of(Mailer), [tally(0, 100)], "{clock_error} s");
        assert_eq!(outcome.of(Pager), [tally(0, 0)], "{clock_error} s");
    }
}
