//! Generates a random plan, one fault at a time, together with the step that repairs each fault.

use std::time::Duration;

use super::{FaultKind, Faults};
use crate::fault::{Fault, MachineId, Nodes};
use crate::plan::Plan;
use crate::rng::Rng;

/// Milliseconds since the start of the plan.
type Ms = u64;

/// The maximum number of groups in a ring or chain. Real networks do not have longer ones.
const MAX_GROUPS: usize = 20;

pub(super) struct PlanGenerator {
    rng: Rng,
    kinds: Vec<FaultKind>,
    machines: usize,
    most_down: usize,
    every: Ms,
    during: Ms,
    /// For each machine, the time at which it recovers from its latest crash or pause.
    down_until: Vec<Option<Ms>>,
    plan: Plan,
}

impl PlanGenerator {
    pub(super) fn new(faults: &Faults, seed: u64, machines: usize, during: Duration) -> PlanGenerator {
        let mut rng = Rng::new(seed);
        PlanGenerator {
            kinds: random_subset(
                &mut rng,
                faults.kinds.iter().copied().filter(|&kind| least(kind) <= machines).collect(),
            ),
            rng,
            machines,
            most_down: faults.most_down_of(machines),
            every: whole_ms(faults.every).max(100),
            during: whole_ms(during),
            down_until: vec![None; machines],
            plan: Plan::new(),
        }
    }

    /// Generates faults until the time limit is reached.
    pub(super) fn plan(mut self) -> Plan {
        let mut at = self.gap();
        while at < self.during && !self.kinds.is_empty() {
            let index = self.below(self.kinds.len());
            self.add(self.kinds[index], at);
            at = at.saturating_add(self.gap());
        }
        self.plan
    }

    fn add(&mut self, kind: FaultKind, at: Ms) {
        match kind {
            FaultKind::Split | FaultKind::Isolate | FaultKind::Bridge | FaultKind::Pair => self.cut(kind, at),
            FaultKind::Ring => self.cut_many(at, &Fault::ring(self.machines.min(MAX_GROUPS))),
            FaultKind::Chain => self.cut_many(at, &Fault::chain(self.machines.min(MAX_GROUPS))),
            FaultKind::OneWay => self.cut_one_way(at),
            FaultKind::Flap => self.flap(at),
            FaultKind::Loss => self.lose(at),
            FaultKind::Slow => self.slow(at),
            FaultKind::Reset => self.reset(at),
            FaultKind::Crash | FaultKind::PowerOff => self.crash(at, kind == FaultKind::PowerOff),
            FaultKind::CrashStorm => self.crash_storm(at),
            FaultKind::CrashLoop => self.crash_loop(at),
            FaultKind::Pause => self.pause(at),
            FaultKind::Starve => self.starve(at),
            FaultKind::ClockRate => self.clock_rate(at),
            FaultKind::WallJump => self.wall_jump(at),
            FaultKind::DiskFull => self.disk_full(at),
        }
    }

    // ---- network faults -----------------------------------------------------------------------------------

    fn cut(&mut self, kind: FaultKind, at: Ms) {
        let (from, to) = self.sides(kind);
        let end = self.end(at, 1_000, 60_000);
        self.cut_between(at, end, from, to, true);
    }

    fn cut_one_way(&mut self, at: Ms) {
        let (from, to) = self.random_sides();
        let end = self.end(at, 1_000, 60_000);
        self.cut_between(at, end, from, to, false);
    }

    fn cut_between(&mut self, at: Ms, end: Ms, from: Nodes, to: Nodes, both: bool) {
        self.step(at, Fault::Cut { from: from.clone(), to: to.clone(), both });
        self.repair(end, from, to, both);
    }

    /// Partitions the network into a ring or chain, and schedules a `heal` to repair it.
    fn cut_many(&mut self, at: Ms, cuts: &[Fault]) {
        let end = self.end(at, 1_000, 60_000);
        let all = Nodes::all(self.machines);
        let whole = |parts: &Nodes| -> Nodes {
            all.iter().filter(|machine| parts.contains(MachineId(machine.0 % MAX_GROUPS))).collect()
        };
        for cut in cuts {
            let Fault::Cut { from, to, both } = cut else {
                unreachable!("`ring` and `chain` only return partitions")
            };
            self.step(at, Fault::Cut { from: whole(from), to: whole(to), both: *both });
        }
        self.step(end, Fault::Heal);
    }

    fn flap(&mut self, at: Ms) {
        let (from, to) = self.random_sides();
        let up = self.span(500, 20_000);
        let down = self.span(500, 20_000);
        let time = self.end(at, 5_000, 120_000) - at;
        self.step(at, Fault::Flap { from, to, up: ms(up), down: ms(down), time: ms(time) });
    }

    fn lose(&mut self, at: Ms) {
        let (from, to) = self.random_sides();
        let both = self.is_symmetric();
        let percent = 5 + u8::try_from(self.rng.below(36)).expect("below 36");
        let end = self.end(at, 1_000, 60_000);
        self.step(at, Fault::Lose { from: from.clone(), to: to.clone(), both, percent });
        self.repair(end, from, to, both);
    }

    fn slow(&mut self, at: Ms) {
        let (from, to) = self.random_sides();
        let both = self.is_symmetric();
        let latency = self.span(20, 2_000);
        let jitter = if self.rng.percent(50) { latency / 4 } else { 0 };
        let rate = if self.rng.percent(25) { Some(self.span(12, 1_250) * 1_000) } else { None };
        let end = self.end(at, 1_000, 60_000);
        let latency = ms(latency);
        let jitter = ms(jitter);
        self.step(at, Fault::Slow { from: from.clone(), to: to.clone(), both, latency, jitter, rate });
        self.repair(end, from, to, both);
    }

    fn reset(&mut self, at: Ms) {
        let (from, to) = self.random_sides();
        self.step(at, Fault::Reset { from, to });
    }

    /// Schedules the repair of the link between two sides. One time in four, the whole network is healed
    /// instead.
    fn repair(&mut self, at: Ms, from: Nodes, to: Nodes, both: bool) {
        let fault = if self.rng.percent(25) { Fault::Heal } else { Fault::Mend { from, to, both } };
        self.step(at, fault);
    }

    /// Picks two random disjoint sets of machines.
    fn random_sides(&mut self) -> (Nodes, Nodes) {
        let kind = [FaultKind::Split, FaultKind::Isolate, FaultKind::Pair][self.below(3)];
        let (from, to) = self.sides(kind);
        if self.rng.percent(50) { (from, to) } else { (to, from) }
    }

    fn sides(&mut self, kind: FaultKind) -> (Nodes, Nodes) {
        let mut ids = self.shuffled();
        let first = match kind {
            FaultKind::Split => 1 + self.below(self.machines - 1),
            FaultKind::Bridge => {
                ids.pop();
                1 + self.below(ids.len() - 1)
            }
            FaultKind::Pair => {
                ids.truncate(2);
                1
            }
            _ => 1,
        };
        let second = ids.split_off(first);
        (ids.into(), second.into())
    }

    /// Decides whether a fault is symmetric. It always is unless one-way faults are enabled.
    fn is_symmetric(&mut self) -> bool {
        !(self.kinds.contains(&FaultKind::OneWay) && self.rng.percent(40))
    }

    // ---- machine faults -----------------------------------------------------------------------------------

    fn crash(&mut self, at: Ms, power: bool) {
        let Some(node) = self.pick_running(at, 1).pop() else { return };
        let end = self.end(at, 50, 60_000);
        self.schedule_crash(node, at, end, power);
    }

    /// Kills as many machines as allowed within a second.
    fn crash_storm(&mut self, at: Ms) {
        for node in self.pick_running(at, self.machines) {
            let later = self.rng.below(1 + (self.during - at).min(1_000) / 20) * 10;
            let end = self.end(at + later, 50, 30_000);
            let power = self.kinds.contains(&FaultKind::PowerOff) && self.rng.percent(50);
            self.schedule_crash(node, at + later, end, power);
        }
    }

    /// Kills one machine repeatedly, shortly after each restart.
    fn crash_loop(&mut self, at: Ms) {
        let Some(node) = self.pick_running(at, 1).pop() else { return };
        let mut at = at;
        for _ in 0..2 + self.below(4) {
            if at >= self.during {
                break;
            }
            let end = self.end(at, 50, 5_000);
            self.schedule_crash(node, at, end, false);
            at = end + self.span(100, 5_000);
        }
    }

    fn schedule_crash(&mut self, node: MachineId, at: Ms, end: Ms, power: bool) {
        self.step(at, if power { Fault::PowerOff { node } } else { Fault::Kill { node } });
        self.step(end, Fault::Start { node });
        self.down_until[node.0] = Some(end);
    }

    fn pause(&mut self, at: Ms) {
        let Some(node) = self.pick_running(at, 1).pop() else { return };
        let end = self.end(at, 100, 20_000);
        self.step(at, Fault::Pause { node, time: ms(end - at) });
        self.down_until[node.0] = Some(end);
    }

    fn starve(&mut self, at: Ms) {
        let node = self.node();
        let delay = ms(self.span(20, 3_000));
        let time = ms(self.end(at, 1_000, 30_000) - at);
        self.step(at, Fault::Starve { node, delay, time });
    }

    fn clock_rate(&mut self, at: Ms) {
        let node = self.node();
        let per_mille = 1 + i32::try_from(self.rng.below(83)).expect("below 83"); // NTP corrects by up to 1/12
        let fast = self.rng.percent(50);
        let end = self.end(at, 10_000, 600_000);
        self.step(at, Fault::ClockRate { node, per_mille: if fast { per_mille } else { -per_mille } });
        self.step(end, Fault::ClockRate { node, per_mille: 0 });
    }

    /// Steps a wall clock forwards or backwards, and corrects it later half of the time.
    fn wall_jump(&mut self, at: Ms) {
        let node = self.node();
        let size = i64::try_from(self.span(1_000, 86_400_000)).expect("a day in milliseconds fits in an i64");
        let by_ms = if self.rng.percent(50) { size } else { -size };
        self.step(at, Fault::WallJump { node, by_ms });
        if self.rng.percent(50) {
            let end = self.end(at, 1_000, 60_000);
            self.step(end, Fault::WallJump { node, by_ms: -by_ms });
        }
    }

    fn disk_full(&mut self, at: Ms) {
        let node = self.node();
        let end = self.end(at, 1_000, 60_000);
        self.step(at, Fault::DiskFull { node, full: true });
        self.step(end, Fault::DiskFull { node, full: false });
    }

    fn node(&mut self) -> MachineId {
        MachineId(self.below(self.machines))
    }

    /// Picks up to `wanted` random running machines that can go down at `at` without exceeding `most_down`.
    fn pick_running(&mut self, at: Ms, wanted: usize) -> Vec<MachineId> {
        let is_down = |until: &Option<Ms>| until.is_some_and(|until| until >= at);
        let free =
            self.most_down.saturating_sub(self.down_until.iter().filter(|until| is_down(until)).count());
        let mut ids = self.shuffled();
        ids.retain(|id| !is_down(&self.down_until[id.0]));
        ids.truncate(free.min(wanted));
        ids
    }

    // ---- random values ------------------------------------------------------------------------------------

    fn step(&mut self, at: Ms, fault: Fault) {
        self.plan.insert(ms(at), fault);
    }

    /// Picks the end time of a fault that starts at `at`, no later than the end of the plan.
    fn end(&mut self, at: Ms, least: Ms, most: Ms) -> Ms {
        (at + self.span(least, most)).min(self.during)
    }

    /// Picks the interval until the next fault.
    fn gap(&mut self) -> Ms {
        (1 + self.rng.below(self.every / 50)).saturating_mul(100)
    }

    /// Picks a rounded value in `least..=most`. The distribution is roughly log-uniform, so that both short
    /// and long durations are common.
    fn span(&mut self, least: Ms, most: Ms) -> Ms {
        let doublings = (most / least).ilog2() + 1;
        let base = least << self.rng.below(u64::from(doublings));
        let exact = base + self.rng.below(base);
        let grain = if exact >= 1_000 { 100 } else { 10 };
        (exact / grain * grain).clamp(least, most)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("the bound fits in a usize")
    }

    /// Returns all machines in random order.
    fn shuffled(&mut self) -> Vec<MachineId> {
        let mut ids: Vec<MachineId> = (0..self.machines).map(MachineId).collect();
        for last in (1..ids.len()).rev() {
            ids.swap(last, self.below(last + 1));
        }
        ids
    }
}

/// Selects each kind with probability 1/2, but at least one kind.
fn random_subset(rng: &mut Rng, all: Vec<FaultKind>) -> Vec<FaultKind> {
    let some: Vec<FaultKind> = all.iter().copied().filter(|_| rng.percent(50)).collect();
    if some.is_empty() && !all.is_empty() {
        let index = usize::try_from(rng.below(all.len() as u64)).expect("the bound fits in a usize");
        return vec![all[index]];
    }
    some
}

/// Returns the minimum number of machines that this kind of fault requires.
fn least(kind: FaultKind) -> usize {
    match kind {
        FaultKind::Ring => 4,
        FaultKind::Chain | FaultKind::Bridge => 3,
        FaultKind::Split | FaultKind::Isolate | FaultKind::Pair | FaultKind::OneWay => 2,
        FaultKind::Flap | FaultKind::Loss | FaultKind::Slow | FaultKind::Reset => 2,
        _ => 1,
    }
}

fn ms(ms: Ms) -> Duration {
    Duration::from_millis(ms)
}

/// Converts a duration to milliseconds, capped at one year.
fn whole_ms(time: Duration) -> Ms {
    u64::try_from(time.min(crate::fault::MAX_DURATION).as_millis())
        .expect("a year in milliseconds fits in a u64")
}
