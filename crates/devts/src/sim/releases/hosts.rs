//! Applies a fault plan to hosts. A replacement runs on the host of its predecessor and shares its faults, so
//! a plan means the same however far the deployments have got.

use crate::sim::recorder::Recorder;
use devts_sim::{Fault, Left, Machine, MachineId, Nodes, Plan, Rng, Step, World};
use std::collections::VecDeque;
use std::time::Duration;

/// The longest delay of a task on a host that is merely busy. Deployments have to succeed on such hosts.
const BUSY_DELAY: Duration = Duration::from_millis(400);
/// How long after its repair a fault can still disrupt a stop.
const RECOVERY: Duration = Duration::from_secs(10);

/// Returns faults that saturate the CPUs of all hosts.
pub(super) fn all_busy(rng: &mut Rng, hosts: usize, time: Duration) -> impl Iterator<Item = Fault> + use<> {
    let delay = BUSY_DELAY / 4 * (2 + rng.below(3) as u32);
    (0..hosts).map(move |host| Fault::Starve { node: MachineId(host), delay, time })
}

pub(super) struct Hosts<'a> {
    world: &'a World,
    recorder: &'a Recorder,
    count: usize,
    /// All machines that the run will need, so that a lasting fault also affects those that start later.
    machines: Vec<Machine>,
    pending: VecDeque<Step>,
    played: Plan,
    active: Left,
    disrupted_until: Duration,
}

impl<'a> Hosts<'a> {
    pub(super) fn new(world: &'a World, recorder: &'a Recorder, count: usize, machines: usize) -> Hosts<'a> {
        Hosts {
            world,
            recorder,
            count,
            machines: (0..machines).map(|index| world.machine(&MachineId(index).to_string())).collect(),
            pending: VecDeque::new(),
            played: Plan::new(),
            active: Left::default(),
            disrupted_until: Duration::ZERO,
        }
    }

    /// Schedules the plan, and the repair of all that it leaves broken at `end`.
    pub(super) fn schedule(&mut self, plan: &Plan, end: Duration) {
        let left = plan.left();
        let mut repairs = vec![Fault::Heal];
        repairs.extend(left.down.into_iter().map(Fault::start));
        repairs.extend(left.full.into_iter().map(|node| Fault::DiskFull { node, full: false }));
        repairs.extend(left.clocks.into_iter().map(|node| Fault::ClockRate { node, per_mille: 0 }));
        repairs.extend(plan.steps.iter().filter_map(|step| match step.fault {
            Fault::WallJump { node, by_ms } => Some(Fault::WallJump { node, by_ms: -by_ms }),
            _ => None,
        }));
        self.pending = plan.clone().all_at(end, repairs).steps.into();
    }

    pub(super) fn next_fault_at(&self) -> Option<Duration> {
        self.pending.front().map(|step| step.at)
    }

    /// Applies the faults that are due. `in_use` lists the machines that have an instance.
    pub(super) fn play(&mut self, in_use: &Nodes) {
        let now = self.world.now();
        while self.next_fault_at().is_some_and(|at| at <= now) {
            let fault = self.pending.pop_front().expect("a step is due").fault;
            self.on_machines(&fault, in_use).iter().for_each(|fault| self.apply(fault));
            self.recorder.count(|counts| counts.faults += 1);
            if is_disruptive(&fault) || self.has_outage() {
                self.disrupted_until = self.disrupted_until.max(now + fault.time() + RECOVERY);
            }
            self.played = std::mem::take(&mut self.played).at(now, fault);
            self.active = self.played.left();
        }
    }

    /// Translates a fault of hosts to faults of their machines.
    fn on_machines(&self, fault: &Fault, in_use: &Nodes) -> Vec<Fault> {
        let all = Nodes::all(self.machines.len());
        let on = |hosts: &Nodes| all.iter().filter(|id| hosts.contains(self.host_of(*id))).collect::<Nodes>();
        let affected = on(&fault.nodes());
        let moved = |machine: MachineId| with_machines(fault, |_| machine.into());
        match fault {
            Fault::Start { .. } => Vec::new(), // the fleet boots the machines that it needs
            Fault::Kill { .. } | Fault::PowerOff { .. } | Fault::Pause { .. } | Fault::Starve { .. } => {
                affected.iter().filter(|machine| in_use.contains(*machine)).map(moved).collect()
            }
            _ if fault.node().is_some() => affected.iter().map(moved).collect(),
            _ => vec![with_machines(fault, on)],
        }
    }

    /// Boots a machine for a new process, which is as starved as its host.
    pub(super) fn boot(&self, node: MachineId) -> Machine {
        self.apply(&Fault::start(node));
        let starvation = self.latest(node, |fault| matches!(fault, Fault::Starve { .. }));
        if let Some((&Fault::Starve { delay, .. }, time)) = starvation {
            self.apply(&Fault::Starve { node, delay, time });
        }
        self.machine(node).start().with_own_clock()
    }

    /// Returns the latest matching fault of the machine's host with its remaining time, unless it has
    /// expired.
    fn latest(&self, machine: MachineId, matches: fn(&Fault) -> bool) -> Option<(&Fault, Duration)> {
        let host = Some(self.host_of(machine));
        let step =
            self.played.steps.iter().rfind(|step| step.fault.node() == host && matches(&step.fault))?;
        let remaining = (step.at + step.fault.time()).saturating_sub(self.world.now());
        (!remaining.is_zero()).then_some((&step.fault, remaining))
    }

    pub(super) fn apply(&self, fault: &Fault) {
        self.world.apply(fault).expect("the plan has been checked, and all machines exist");
    }

    pub(super) fn machine(&self, id: MachineId) -> &Machine {
        &self.machines[id.0]
    }

    fn host_of(&self, machine: MachineId) -> MachineId {
        MachineId(machine.0 % self.count)
    }

    /// Returns the next machine on the same host.
    pub(super) fn successor(&self, machine: MachineId) -> MachineId {
        MachineId(machine.0 + self.count)
    }

    pub(super) fn is_responsive(&self, machine: MachineId) -> bool {
        !self.active.down.contains(&self.host_of(machine))
            && self.latest(machine, |fault| matches!(fault, Fault::Pause { .. })).is_none()
    }

    pub(super) fn is_full(&self, machine: MachineId) -> bool {
        self.active.full.contains(&self.host_of(machine))
    }

    /// Returns whether a fault may have kept instances from handing over their data at any time since
    /// `since`.
    pub(super) fn were_disrupted(&self, since: Duration) -> bool {
        self.has_outage() || since < self.disrupted_until
    }

    fn has_outage(&self) -> bool {
        !self.active.is_within(&Left { clocks: self.active.clocks.clone(), ..Left::default() })
    }
}

/// Returns whether a fault that needs no repair can make instances unreachable.
fn is_disruptive(fault: &Fault) -> bool {
    match fault {
        Fault::Starve { delay, .. } => *delay > BUSY_DELAY,
        _ => matches!(fault, Fault::Pause { .. } | Fault::Flap { .. } | Fault::Reset { .. }),
    }
}

fn with_machines(fault: &Fault, map: impl Fn(&Nodes) -> Nodes) -> Fault {
    let mut fault = fault.clone();
    match &mut fault {
        Fault::Heal => {}
        Fault::Cut { from, to, .. }
        | Fault::Mend { from, to, .. }
        | Fault::Slow { from, to, .. }
        | Fault::Lose { from, to, .. }
        | Fault::Reset { from, to }
        | Fault::Flap { from, to, .. } => {
            *from = map(from);
            *to = map(to);
        }
        Fault::Kill { node }
        | Fault::PowerOff { node }
        | Fault::Start { node }
        | Fault::Pause { node, .. }
        | Fault::Starve { node, .. }
        | Fault::ClockRate { node, .. }
        | Fault::WallJump { node, .. }
        | Fault::DiskFull { node, .. } => *node = map(&(*node).into()).iter().next().expect("one machine"),
    }
    fault
}
