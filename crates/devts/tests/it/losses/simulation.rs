//! Plays a plan, and keeps the records of its run.

use super::hosts::{Host, Running};
use super::nodes::{self, EventId, Events};
use super::oracles;
use super::plan::{Ending, Plan, Step};
use super::records::{NodeRecord, Records, Report, Run};
use devts::rt::Runtime;
use devts::sim::{Fault, MachineId, World};
use devts_fixtures::SECOND;
use std::time::Duration;

/// How often the nodes are observed while they start.
const TICK: Duration = Duration::from_millis(250);
/// A join can take longer, while its node waits for a donor that has stepped aside.
const START_TIME: Duration = Duration::from_secs(10);
/// Long enough for a node whose disk hangs to step aside.
const HANG_TIME: Duration = Duration::from_secs(25);
/// A write that has started on a hanging disk stays slow when the disk is repaired.
const RECOVERY_TIME: Duration = Duration::from_secs(3600);
/// Long enough for separate clusters to merge, and for the exchanges on their new links.
const REST_TIME: Duration = Duration::from_secs(70);

/// Returns the records of the run. Panics at the first rest at which a node violates a rule.
pub(super) fn run(plan: &Plan) -> Records {
    let world = World::new(plan.seed);
    let hosts = plan.slots.iter().enumerate().map(|(number, slot)| Host::new(&world, number, *slot));
    let mut simulation = Simulation {
        world: world.clone(),
        hosts: hosts.collect(),
        nodes: vec![0; plan.slots.len()],
        isolated: None,
        records: Records::default(),
    };
    let play = async {
        for (number, step) in plan.steps.iter().enumerate() {
            log::info!("step {number} at {:.1?}: {step:?}", world.now());
            let violations = simulation.play(*step).await.join("\n");
            assert!(
                violations.is_empty(),
                "{plan}\nafter step {number}, at {:.0?}:\n{violations}",
                world.now()
            );
        }
    };
    world.block_on(play).unwrap();
    simulation.records
}

struct Simulation {
    world: World,
    hosts: Vec<Host>,
    /// For each slot, the index in the records of the node that has started there last.
    nodes: Vec<usize>,
    isolated: Option<usize>,
    records: Records,
}

impl Simulation {
    async fn play(&mut self, step: Step) -> Vec<String> {
        match step {
            Step::Start { slot, volume } => self.start(slot, volume),
            Step::AwaitStarts => self.await_starts().await,
            Step::Stop { slot, ending } => self.stop(slot, ending).await,
            Step::Hang { slot } => self.hang(slot).await,
            Step::Isolate { slot } => self.isolate(slot).await,
            Step::Emit { slot, count } => self.emit(slot, count).await,
            Step::Wait { seconds } => self.wait(Duration::from_secs(seconds)).await,
            Step::Rest => return self.rest().await,
        }
        Vec::new()
    }

    fn start(&mut self, slot: usize, volume: usize) {
        let seeds = self.hosts.iter().map(Host::address).collect();
        let host = &mut self.hosts[slot];
        host.move_clock(&self.world, host.slot.clock_error);
        host.start(seeds, volume);
        let nodes = &mut self.records.nodes;
        let name = match host.slot.has_data {
            true => format!("{:?} on volume {volume} of slot {slot}", host.slot.kind),
            false => format!("{:?} number {} in slot {slot}", host.slot.kind, nodes.len()),
        };
        self.nodes[slot] = nodes.iter().position(|node| node.name == name).unwrap_or_else(|| {
            nodes.push(NodeRecord::new(name, host.slot.kind, host.slot.has_data));
            nodes.len() - 1
        });
    }

    async fn await_starts(&mut self) {
        let deadline = self.world.now() + START_TIME;
        let is_starting = |host: &Host| host.is_started && host.running().is_none();
        while self.hosts.iter().any(is_starting) && self.world.now() < deadline {
            self.world.sleep(TICK).await;
            self.observe();
        }
        self.wait(2 * SECOND).await;
    }

    async fn stop(&mut self, slot: usize, ending: Ending) {
        let running = self.hosts[slot].running();
        let life = running.as_ref().map(|running| nodes::life_of(&running.node));
        let takes_checkpoint = matches!(ending, Ending::Graceful) && self.is_well(slot);
        self.hosts[slot].stop(&self.world, ending).await;
        if let (Some(running), Some(life)) = (running, life) {
            self.collect(slot, &running);
            self.records.processes.get_mut(&life).expect("it was observed").ended = Some(self.world.now());
        }
        // Only a checkpoint keeps a trace of the events that a node has not handled.
        let node = &mut self.records.nodes[self.nodes[slot]];
        node.traces.retain(|event| takes_checkpoint || node.settled.contains(event));
    }

    async fn hang(&mut self, slot: usize) {
        self.hosts[slot].set_hanging(true);
        if let Some(running) = self.hosts[slot].running() {
            // The node notices the hang only when it writes.
            self.emit_from(slot, &running);
        }
        self.wait(HANG_TIME).await;
    }

    async fn isolate(&mut self, slot: usize) {
        self.world.apply(&Fault::isolate(MachineId(slot), self.hosts.len())).unwrap();
        self.isolated = Some(slot);
        self.wait(SECOND).await;
    }

    async fn emit(&mut self, slot: usize, count: u64) {
        let Some(running) = self.hosts[slot].running().filter(|_| self.is_well(slot)) else { return };
        let events: Events = (0..count).map(|_| self.emit_from(slot, &running)).collect();
        for witness in 0..self.hosts.len() {
            if self.is_well(witness) && self.reaches(slot, witness) {
                self.records.nodes[self.nodes[witness]].traces.extend(&events);
            }
        }
        // The first observation finds the effects, and the second one counts them as stored.
        self.wait(2 * SECOND).await;
    }

    fn emit_from(&mut self, slot: usize, running: &Running) -> EventId {
        let event = self.records.emit(nodes::life_of(&running.node), self.world.now());
        let kind = self.hosts[slot].slot.kind;
        let node = running.node.clone();
        self.hosts[slot].machine.spawn(Box::pin(async move {
            assert!(nodes::emit(&node, kind, event).await, "a running node accepts an event");
        }));
        event
    }

    async fn rest(&mut self) -> Vec<String> {
        self.world.apply(&Fault::Heal).unwrap();
        self.isolated = None;
        self.hosts.iter_mut().for_each(|host| host.set_hanging(false));
        let deadline = self.world.now() + RECOVERY_TIME;
        while let Some(slot) = self.hosts.iter().position(|host| host.is_started && !host.is_ready()) {
            if self.world.now() >= deadline {
                return vec![format!("slot {slot} is not ready")];
            }
            self.wait(SECOND).await;
        }
        self.wait(REST_TIME).await;
        let ready = (0..self.hosts.len()).filter(|slot| self.hosts[*slot].is_started);
        let ready: Vec<usize> = ready.map(|slot| self.nodes[slot]).collect();
        let traces: Events = ready.iter().flat_map(|node| self.records.nodes[*node].traces.clone()).collect();
        ready.iter().for_each(|node| self.records.nodes[*node].traces.clone_from(&traces));
        let ready: Vec<&NodeRecord> = ready.iter().map(|node| &self.records.nodes[*node]).collect();
        let violations = ready.iter().flat_map(|node| oracles::violations(&self.records, node));
        violations.chain(ready.iter().filter_map(|node| oracles::lost_import(node, &ready))).collect()
    }

    async fn wait(&mut self, time: Duration) {
        let end = self.world.now() + time;
        while self.world.now() < end {
            self.world.sleep(SECOND).await;
            self.observe();
        }
    }

    /// Returns whether a node has joined, and its disk works.
    fn is_well(&self, slot: usize) -> bool {
        self.hosts[slot].running().is_some() && !self.hosts[slot].is_hanging
    }

    /// Returns whether two running nodes can reach each other, and have found each other.
    fn reaches(&self, slot: usize, other: usize) -> bool {
        let sees = |viewer: usize, seen: usize| {
            let both = self.hosts[viewer].running().zip(self.hosts[seen].running());
            both.is_some_and(|(viewer, seen)| viewer.node.view().member(seen.node.id()).is_some())
        };
        let is_cut = self.isolated.is_some_and(|isolated| isolated == slot || isolated == other);
        slot == other || (!is_cut && sees(slot, other) && sees(other, slot))
    }

    fn observe(&mut self) {
        for slot in 0..self.hosts.len() {
            let Some(running) = self.hosts[slot].running() else { continue };
            match self.records.processes.get_mut(&nodes::life_of(&running.node)) {
                None => self.record_join(slot, &running),
                Some(run) => {
                    if self.isolated != Some(slot) {
                        run.reachable = self.world.now();
                    }
                    if !self.hosts[slot].is_hanging {
                        let node = &mut self.records.nodes[run.node];
                        node.settled.extend(&node.effects);
                        node.settled_imports.extend(&node.imports);
                    }
                }
            }
            self.collect(slot, &running);
        }
    }

    /// A joiner can know what its sponsor knows.
    fn record_join(&mut self, slot: usize, running: &Running) {
        self.hosts[slot].move_clock(&self.world, -self.hosts[slot].slot.clock_error);
        let now = self.world.now();
        let run = Run { node: self.nodes[slot], started: now, ended: None, reachable: now, emitted: 0 };
        self.records.processes.insert(nodes::life_of(&running.node), run);
        let is_sponsor = |host: &Host| {
            host.running().is_some_and(|other| Some(other.node.id()) == running.node.joined_through())
        };
        if let Some(sponsor) = self.hosts.iter().position(is_sponsor) {
            let traces = self.records.nodes[self.nodes[sponsor]].traces.clone();
            self.records.nodes[self.nodes[slot]].traces.extend(traces);
        }
        self.records.join(self.nodes[slot], now);
    }

    /// Copies what the hooks and handlers of a process have seen to the record of its node.
    fn collect(&mut self, slot: usize, running: &Running) {
        let node = &mut self.records.nodes[self.nodes[slot]];
        let mut seen = running.probe.seen.lock().unwrap();
        if node.kind.has_state() {
            node.effects.clear();
        }
        node.effects.extend(&seen.effects);
        node.imports.clone_from(&seen.imports);
        node.repeated.extend(&seen.repeated);
        node.merged_snapshots += std::mem::take(&mut seen.merged_snapshots);
        let at = self.world.now();
        node.gaps.extend(seen.gaps.drain(..).map(|gap| Report { gap, at }));
    }
}
