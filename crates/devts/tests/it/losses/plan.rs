//! Draws a cluster, and what happens to it.

use super::nodes::Kind;
use devts::sim::host::Rng;
use std::fmt;
use std::time::Duration;

/// The value of `forget_after`, which is normally 24 hours.
pub(super) const DAY: Duration = Duration::from_secs(60);
/// Members notice with up to this delay that a process has expired.
pub(super) const SLACK: Duration = Duration::from_secs(15);

/// The place of one node. Its index in the plan is that of its machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) kind: Kind,
    pub(super) has_data: bool,
    pub(super) has_fixed_id: bool,
    pub(super) is_event_sourced: bool,
    /// Whether the node ignores the events of other kinds, as the ready-made nodes do. Only shops may.
    pub(super) ignores_others: bool,
    /// By how many seconds the wall clock is ahead until the node has joined.
    pub(super) clock_error: i64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Ending {
    Graceful,
    Kill,
    PowerOff,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Starts a slot on its volume with this number, which is empty at first.
    Start {
        slot: usize,
        volume: usize,
    },
    /// Waits until the nodes that have been started have had time to join.
    AwaitStarts,
    Stop {
        slot: usize,
        ending: Ending,
    },
    /// The disk hangs until the node has stepped aside, and until the next `Stop` or `Rest`.
    Hang {
        slot: usize,
    },
    /// Cuts the slot off until the next `Rest`.
    Isolate {
        slot: usize,
    },
    /// Has no effect unless the node has joined, and its disk works.
    Emit {
        slot: usize,
        count: u64,
    },
    Wait {
        seconds: u64,
    },
    /// Repairs the disks and the network, and lets the oracles judge the cluster once it is at rest.
    Rest,
}

pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) slots: Vec<Slot>,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Plan {
        let mut rng = Rng::new(seed);
        let slots = draw_slots(&mut rng);
        let usage = vec![Usage::default(); slots.len()];
        let release_percent = [0, 30, 70][rng.below(3) as usize];
        let mut planner =
            Planner { rng, release_percent, plan: Plan { seed, slots, steps: Vec::new() }, usage };
        planner.first_start();
        for _ in 0..3 + planner.rng.below(4) {
            planner.episode();
        }
        planner.return_of_all();
        planner.plan
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.slots
            .iter()
            .enumerate()
            .try_for_each(|(number, slot)| writeln!(f, "slot {number}: {slot:?}"))?;
        self.steps.iter().enumerate().try_for_each(|(number, step)| writeln!(f, "step {number}: {step:?}"))
    }
}

/// Draws two slots for shops, and two each for one to three other kinds.
fn draw_slots(rng: &mut Rng) -> Vec<Slot> {
    let others = [Kind::Ledger, Kind::Mailer, Kind::Pager];
    let certain = others[rng.below(3) as usize];
    let mut kinds = vec![Kind::Shop];
    kinds.extend(others.into_iter().filter(|kind| *kind == certain || rng.percent(35)));
    let slots_of = |kind| {
        let has_data = kind != Kind::Pager && rng.percent(if kind == Kind::Shop { 30 } else { 75 });
        let has_fixed_id = rng.percent(40);
        let is_event_sourced = rng.percent(40);
        let ignores_others = kind == Kind::Shop && rng.percent(50);
        [Slot { kind, has_data, has_fixed_id, is_event_sourced, ignores_others, clock_error: 0 }; 2]
    };
    kinds.into_iter().flat_map(slots_of).collect()
}

/// How the steps so far have left a slot.
#[derive(Clone, Copy, Default)]
struct Usage {
    is_running: bool,
    volume: usize,
    last_volume: usize,
}

struct Planner {
    rng: Rng,
    /// How likely a release is while time passes. Some faults need emitters that run for days.
    release_percent: u64,
    plan: Plan,
    usage: Vec<Usage>,
}

impl Planner {
    /// Some kinds start with one node, and some are added only later.
    fn first_start(&mut self) {
        for slot in 0..self.usage.len() {
            if slot == 0 || self.rng.percent(if slot % 2 == 0 { 85 } else { 50 }) {
                self.start(slot);
            }
        }
        self.push([Step::AwaitStarts, Step::Rest]);
    }

    fn episode(&mut self) {
        let slot = self.rng.below(self.usage.len() as u64) as usize;
        let consumer = 2 + self.rng.below(self.usage.len() as u64 - 2) as usize;
        match self.rng.below(10) {
            0..=3 => self.absence(consumer),
            4 => self.absence(slot),
            5 | 6 => self.hang(consumer),
            7 => self.partition(slot),
            8 => self.outage(),
            _ => self.time_passes(),
        }
        if self.rng.percent(70) {
            self.push([Step::Rest]);
        }
    }

    /// A node is down, usually with all of its kind. Then one of them returns, or a replacement starts.
    fn absence(&mut self, slot: usize) {
        self.stop(slot);
        if self.rng.percent(70) {
            self.maybe_emit();
            self.stop(twin(slot));
        }
        self.time_passes();
        let first = if self.rng.percent(60) { slot } else { twin(slot) };
        self.start_on_any_volume(first);
        if self.rng.percent(60) {
            if self.rng.percent(70) {
                self.push([Step::AwaitStarts]);
                self.emit();
            }
            self.start_on_any_volume(twin(first));
        }
        self.push([Step::AwaitStarts]);
    }

    /// A node steps aside. Its twin is replaced beside it, and the operator may then restart it.
    fn hang(&mut self, slot: usize) {
        if !self.usage[slot].is_running || !self.plan.slots[slot].has_data {
            return self.absence(slot);
        }
        self.push([Step::Hang { slot }]);
        self.maybe_emit();
        self.stop(twin(slot));
        self.start_on_any_volume(twin(slot));
        self.push([Step::AwaitStarts]);
        if self.rng.percent(70) {
            self.stop(slot);
            self.push([Step::Wait { seconds: 5 }]);
            self.maybe_emit();
            self.start(slot);
            self.push([Step::AwaitStarts]);
        }
        self.push([Step::Rest]);
    }

    fn partition(&mut self, slot: usize) {
        self.push([Step::Isolate { slot }]);
        self.time_passes();
        if self.rng.percent(50) {
            self.stop(twin(slot));
            self.start_on_any_volume(twin(slot));
            self.push([Step::AwaitStarts]);
        }
        self.maybe_emit();
        self.push([Step::Rest]);
    }

    /// All nodes stop, and most of them start again together.
    fn outage(&mut self) {
        (0..self.usage.len()).for_each(|slot| self.stop(slot));
        let seconds = self.rng.below(2 * DAY.as_secs());
        self.push([Step::Wait { seconds }]);
        for slot in 0..self.usage.len() {
            if slot == 0 || self.rng.percent(60) {
                self.start_on_any_volume(slot);
            }
        }
        self.push([Step::AwaitStarts, Step::Rest]);
    }

    /// Lets up to several days pass, with releases of the nodes that are running.
    fn time_passes(&mut self) {
        for _ in 0..1 + self.rng.below(3) {
            self.maybe_emit();
            if self.rng.percent(self.release_percent) {
                self.release();
                self.maybe_emit();
            }
            let longest = if self.rng.percent(50) { DAY * 5 / 2 } else { DAY / 6 };
            let seconds = self.rng.below(longest.as_secs());
            self.push([Step::Wait { seconds }]);
        }
    }

    fn release(&mut self) {
        for slot in 0..self.usage.len() {
            if self.usage[slot].is_running && self.rng.percent(80) {
                self.stop(slot);
                self.start(slot);
                self.push([Step::AwaitStarts]);
            }
        }
    }

    /// Ends with the first volume of each slot that is down, which has often been away for longest.
    fn return_of_all(&mut self) {
        for slot in 0..self.usage.len() {
            if !self.usage[slot].is_running {
                self.usage[slot].volume = 0;
                self.start(slot);
                self.push([Step::AwaitStarts]);
            }
        }
        self.push([Step::Rest]);
        self.emit();
        self.push([Step::Rest]);
    }

    fn start_on_any_volume(&mut self, slot: usize) {
        let usage = &mut self.usage[slot];
        match self.rng.below(10) {
            _ if usage.is_running => {}
            0..=2 => {
                usage.last_volume += 1;
                usage.volume = usage.last_volume;
            }
            3 | 4 => usage.volume = self.rng.below(usage.last_volume as u64 + 1) as usize,
            _ => {}
        }
        self.start(slot);
    }

    fn start(&mut self, slot: usize) {
        if !std::mem::replace(&mut self.usage[slot].is_running, true) {
            self.push([Step::Start { slot, volume: self.usage[slot].volume }]);
        }
    }

    fn stop(&mut self, slot: usize) {
        if std::mem::take(&mut self.usage[slot].is_running) {
            let endings = [Ending::Graceful, Ending::Graceful, Ending::Kill, Ending::PowerOff];
            let ending = endings[self.rng.below(4) as usize];
            self.push([Step::Stop { slot, ending }]);
        }
    }

    fn maybe_emit(&mut self) {
        if self.rng.percent(80) {
            self.emit();
        }
    }

    fn emit(&mut self) {
        for slot in 0..self.usage.len() {
            let count = self.rng.below(3);
            if self.usage[slot].is_running && count > 0 {
                self.push([Step::Emit { slot, count }]);
            }
        }
    }

    fn push<const N: usize>(&mut self, steps: [Step; N]) {
        self.plan.steps.extend(steps);
    }
}

/// Returns the other slot of the same kind.
fn twin(slot: usize) -> usize {
    slot ^ 1
}
