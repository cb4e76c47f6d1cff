//! Applies faults to a world.

use super::World;
use crate::fault::{Fault, FaultError, MachineId, Nodes};
use crate::machine::nanos;
use crate::net::Flap;
use crate::shared::State;
use crate::time::{Event, Nanos};
use crate::trace::What;
use std::time::Duration;

impl World {
    /// Applies a fault immediately. A fault that is not applicable, such as killing a machine that is already
    /// down, has no effect.
    ///
    /// [`Fault::Start`] only boots the machine. To start a process on it, obtain a new handle from
    /// [`World::at`].
    ///
    /// ```
    /// use devts_sim::{Fault, MachineId, World};
    ///
    /// let world = World::new(1);
    /// let [first, _second] = ["n1", "n2"].map(|name| world.machine(name));
    /// world.apply(&Fault::Kill { node: MachineId(0) }).unwrap();
    /// assert!(!first.is_up());
    /// assert!(world.apply(&Fault::Kill { node: MachineId(2) }).is_err());
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error, without changing anything, if the fault names an unknown machine or has an invalid
    /// parameter.
    pub fn apply(&self, fault: &Fault) -> Result<(), FaultError> {
        let (dead, disk) = self.shared.with(|state| {
            fault.check(state.machines.len())?;
            state.record(What::Fault(fault.to_string().into()));
            // The incarnation of each machine, or `None` if the machine is down.
            let running = |state: &State| -> Vec<Option<u32>> {
                state.machines.iter().map(|machine| machine.up.then_some(machine.life)).collect()
            };
            let before = running(state);
            state.inject(fault);
            let after = running(state);
            let died = |machine: usize, life| before[machine] == Some(life) && after[machine].is_none();
            let dead = state.tasks.take_if(|owner| owner.is_some_and(|(machine, life)| died(machine, life)));
            let disk = match fault {
                Fault::Kill { node } | Fault::PowerOff { node } => Some(state.machines[node.0].disk.clone()),
                _ => None,
            };
            Ok((dead, disk))
        })?;
        // Drop the killed tasks outside of the lock, because their streams and timers lock the world on drop.
        if let Some(disk) = disk.filter(|_| !dead.is_empty()) {
            disk.forget_changes(|| drop(dead));
        }
        Ok(())
    }
}

impl State {
    fn inject(&mut self, fault: &Fault) {
        let now = self.now;
        match fault {
            Fault::Cut { from, to, both } => {
                self.each(from, to, *both, |state, from, to| state.net.path_mut(from, to).cut = true);
            }
            Fault::Heal => {
                let all = Nodes::all(self.machines.len());
                self.repair(&all, &all, true);
            }
            Fault::Mend { from, to, both } => self.repair(from, to, *both),
            Fault::Slow { from, to, both, latency, jitter, rate } => {
                self.each(from, to, *both, |state, from, to| {
                    let path = state.net.path_mut(from, to);
                    (path.latency, path.jitter, path.rate) = (nanos(*latency), nanos(*jitter), *rate);
                });
            }
            Fault::Lose { from, to, both, percent } => {
                self.each(from, to, *both, |state, from, to| state.net.path_mut(from, to).loss = *percent);
            }
            Fault::Reset { from, to } => {
                self.each(from, to, false, |state, from, to| state.reset_between(from, to));
            }
            Fault::Kill { node } => self.crash(node.0, false),
            Fault::PowerOff { node } => self.crash(node.0, true),
            Fault::Start { node } => {
                self.start(node.0);
            }
            Fault::Pause { node, time } => {
                let until = (now + nanos(*time)).max(self.machines[node.0].paused_until);
                self.machines[node.0].paused_until = until;
                self.put(until, Event::Resume(node.0));
            }
            Fault::Starve { node, delay, time } => {
                self.machines[node.0].starved = (now + nanos(*time), nanos(*delay));
            }
            Fault::ClockRate { node, per_mille } => {
                self.machines[node.0].set_rate(now, i64::from(*per_mille));
            }
            Fault::WallJump { node, by_ms } => {
                let offset = &mut self.machines[node.0].wall_offset;
                *offset = offset.saturating_add(by_ms.saturating_mul(1_000_000));
            }
            Fault::DiskFull { node, full } => self.machines[node.0].disk.set_full(*full),
            Fault::Flap { from, to, up, down, time } => self.begin_flap(from, to, (*up, *down, *time)),
        }
    }

    /// Calls `act` for each path from one side to the other.
    fn each(&mut self, from: &Nodes, to: &Nodes, both: bool, mut act: impl FnMut(&mut State, usize, usize)) {
        for one in from.iter() {
            for other in to.iter().filter(|other| *other != one) {
                act(self, one.0, other.0);
                if both {
                    act(self, other.0, one.0);
                }
            }
        }
    }

    fn repair(&mut self, from: &Nodes, to: &Nodes, both: bool) {
        let latency = nanos(self.settings.latency);
        let jitter = nanos(self.settings.jitter);
        let rate = self.settings.rate;
        self.each(from, to, both, |state, from, to| {
            let path = state.net.path_mut(from, to);
            (path.cut, path.flapped, path.loss) = (false, false, 0);
            (path.latency, path.jitter, path.rate) = (latency, jitter, rate);
        });
        let sides = |one: usize, other: usize| from.contains(MachineId(one)) && to.contains(MachineId(other));
        let repaired = |(one, other): (usize, usize)| sides(one, other) || (both && sides(other, one));
        self.net.flaps.iter_mut().for_each(|flap| flap.pairs.retain(|pair| !repaired(*pair)));
    }

    fn begin_flap(&mut self, from: &Nodes, to: &Nodes, (up, down, time): (Duration, Duration, Duration)) {
        let mut pairs = Vec::new();
        self.each(from, to, true, |_, from, to| pairs.push((from, to)));
        let until: Nanos = self.now + nanos(time);
        self.net.flaps.push(Flap { pairs, up: nanos(up), down: nanos(down), until, is_down: false });
        self.flap(self.net.flaps.len() - 1);
    }

    /// Kills the process on a machine. If `silent` is set, the machine also loses power.
    fn crash(&mut self, machine: usize, silent: bool) {
        let was_up = std::mem::replace(&mut self.machines[machine].up, false);
        // A machine can lose power even after its process has been killed.
        self.machines[machine].silent |= silent;
        if silent {
            let mut rng = self.machines[machine].rng.fork();
            self.machines[machine].disk.crash(&mut rng);
        } else {
            // Invalidate the file handles that the killed process still holds.
            self.machines[machine].disk.detach();
        }
        if !was_up {
            return;
        }
        self.machines[machine].held.clear();
        self.machines[machine].paused_until = 0;
        if silent {
            self.close_connections(machine, true);
            self.close_listeners(machine);
        } else {
            self.close_listeners(machine);
            self.close_connections(machine, false);
        }
    }
}
