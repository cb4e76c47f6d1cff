//! Runs the node of one slot on a simulated machine, under a supervisor.

use super::nodes::{self, Probe, Settings};
use super::plan::{DAY, Ending, Slot};
use crate::common::record::share_cluster_id;
use crate::common::with_day;
use devts::rt::Runtime;
use devts::sim::{Fault, Machine, World};
use devts::{Builder, Cluster, Node, NodeId, Process};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const PORT: u16 = 4000;

/// A process whose `join` has returned.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) process: Process,
    pub(super) node: Cluster,
    pub(super) probe: Probe,
}

pub(super) struct Host {
    pub(super) slot: Slot,
    pub(super) machine: Machine,
    running: Arc<Mutex<Option<Running>>>,
    pub(super) is_started: bool,
    pub(super) is_hanging: bool,
}

struct Placement {
    directory: Option<String>,
    id: Option<NodeId>,
    ignores_others: bool,
}

impl Settings for Placement {
    fn has_data(&self) -> bool {
        self.directory.is_some()
    }

    fn apply<N: Node>(&self, builder: Builder<N>) -> Builder<N> {
        let mut builder = builder.config(with_day(DAY)).bind(PORT);
        if let Some(directory) = &self.directory {
            builder = builder.data(directory).bootstrap(true);
        }
        if self.ignores_others {
            builder = builder.events_from(&[]);
        }
        match self.id {
            Some(id) => builder.node_id(id),
            None => builder,
        }
    }
}

impl Host {
    pub(super) fn new(world: &World, number: usize, slot: Slot) -> Host {
        let machine = world.machine(&format!("slot{number}"));
        world.apply(&Fault::kill(machine.id())).unwrap();
        Host { slot, machine, running: Arc::default(), is_started: false, is_hanging: false }
    }

    pub(super) fn address(&self) -> String {
        format!("{}:{PORT}", self.machine.ip())
    }

    pub(super) fn running(&self) -> Option<Running> {
        self.running.lock().unwrap().clone()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.running().is_some_and(|running| running.process.ready().is_ok())
    }

    /// Starts the node, and repeats a start that fails.
    pub(super) fn start(&mut self, seeds: Vec<String>, volume: usize) {
        self.machine = self.machine.start();
        self.is_started = true;
        let Slot { kind, has_data, has_fixed_id, is_event_sourced, ignores_others, .. } = self.slot;
        let placement = Placement {
            directory: has_data.then(|| format!("volume{volume}")),
            id: NodeId::new(self.machine.id().0 as u64 + 1).filter(|_| has_fixed_id),
            ignores_others,
        };
        placement.directory.iter().for_each(|directory| share_cluster_id(&self.machine, directory));
        let machine = self.machine.clone();
        let running = self.running.clone();
        self.machine.spawn(Box::pin(async move {
            loop {
                let process = Process::new(seeds.clone()).with_runtime(machine.clone());
                let probe = Probe { is_event_sourced, ..Probe::default() };
                if let Some(node) = nodes::join(&process, kind, probe.clone(), &placement).await {
                    *running.lock().unwrap() = Some(Running { process, node, probe });
                    return;
                }
                _ = process.stop().await;
                machine.sleep(Duration::from_secs(1)).await;
            }
        }));
    }

    pub(super) async fn stop(&mut self, world: &World, ending: Ending) {
        if let (Ending::Graceful, false, Some(running)) = (ending, self.is_hanging, self.running()) {
            _ = running.process.stop().await;
        }
        let fault = if matches!(ending, Ending::PowerOff) { Fault::power_off } else { Fault::kill };
        world.apply(&fault(self.machine.id())).unwrap();
        *self.running.lock().unwrap() = None;
        self.is_started = false;
        self.set_hanging(false);
    }

    pub(super) fn move_clock(&self, world: &World, seconds: i64) {
        if seconds != 0 {
            world.apply(&Fault::WallJump { node: self.machine.id(), by_ms: seconds * 1000 }).unwrap();
        }
    }

    pub(super) fn set_hanging(&mut self, is_hanging: bool) {
        self.is_hanging = is_hanging;
        self.machine.disk().set_speed(is_hanging.then_some(2));
    }
}
