//! A simulated host with a process that a test configures, starts and kills.

use super::replica::Replica;
use devts::Process;
use devts::rt::Runtime;
use devts::sim::{Fault, Machine, Shared, World};
use devts_fixtures::error_chain;
use futures_util::future::select_all;
use std::sync::Arc;

/// What the next process of an instance starts with.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) seeds: String,
    pub(super) key: Option<String>,
    pub(super) expect: usize,
    /// The data directory. Changing it stands for mounting another volume.
    pub(super) volume: String,
    /// In the order in which the nodes join.
    pub(super) kinds: Vec<String>,
    pub(super) bootstrap: Option<bool>,
}

impl Settings {
    pub(super) fn process(&self, machine: &Machine) -> Process {
        let variables = [
            ("DEVTS_SEEDS", self.seeds.as_str()),
            ("DEVTS_BIND", "127.0.0.1:4000"),
            ("DEVTS_EXPECT", &self.expect.to_string()),
            ("DEVTS_KEYS", self.key.as_deref().unwrap_or_default()),
        ];
        Process::from_vars(variables).unwrap().with_data(&self.volume).with_runtime(machine.clone())
    }
}

/// A process whose nodes have all joined. Only such a process responds to probes and to customers.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) machine: Machine,
    pub(super) process: Process,
    pub(super) replicas: Vec<Replica>,
}

#[derive(Clone)]
enum State {
    Off,
    Starting,
    Running(Running),
    Failed(String),
}

/// Is called on the host for each process whose nodes have all joined.
pub(super) type OnStart = Arc<dyn Fn(&Running) + Send + Sync>;

pub(super) struct Instance {
    world: World,
    pub(super) machine: Machine,
    pub(super) settings: Shared<Settings>,
    pub(super) on_start: OnStart,
    state: Shared<State>,
}

impl Instance {
    pub(super) fn new(world: &World, host: &str, settings: Settings) -> Instance {
        Instance {
            world: world.clone(),
            machine: world.machine(host),
            settings: Shared::new(settings),
            on_start: Arc::new(|_| {}),
            state: Shared::new(State::Off),
        }
    }

    pub(super) fn name(&self) -> String {
        self.machine.machine_name()
    }

    /// Starts a process in the background, unless the instance has one.
    pub(super) fn start(&self) {
        if !matches!(self.state.get(), State::Off) {
            return;
        }
        self.state.set(State::Starting);
        let machine = self.machine.start();
        let joining = join_nodes(machine.clone(), self.settings.get());
        let state = self.state.clone();
        let on_start = self.on_start.clone();
        machine.spawn(Box::pin(async move {
            let failure = match joining.await {
                Ok(running) => {
                    on_start(&running);
                    state.set(State::Running(running.clone()));
                    select_all(running.replicas.iter().map(|replica| Box::pin(replica.stopped()))).await.0
                }
                Err(error) => format!("{error:#}"),
            };
            state.set(State::Failed(failure));
        }));
    }

    pub(super) fn kill(&self) {
        self.crash(&Fault::kill(self.machine.id()));
    }

    pub(super) fn power_off(&self) {
        self.crash(&Fault::power_off(self.machine.id()));
    }

    fn crash(&self, fault: &Fault) {
        self.world.apply(fault).unwrap();
        self.state.set(State::Off);
    }

    pub(super) fn restart(&self) {
        self.kill();
        self.start();
    }

    /// Powers the host off, and returns the volume that it has had.
    pub(super) fn mount(&self, volume: &str) -> String {
        self.power_off();
        self.settings.with(|settings| std::mem::replace(&mut settings.volume, volume.into()))
    }

    /// Powers the host off, and deletes the directory of one kind.
    pub(super) fn delete_directory(&self, kind: &str) {
        self.power_off();
        let prefix = format!("{}/{kind}/", self.settings.get().volume);
        let disk = self.machine.disk();
        for file in disk.list().iter().filter(|file| file.starts_with(&prefix)) {
            disk.remove(file).unwrap();
        }
        disk.sync().unwrap();
    }

    pub(super) fn running(&self) -> Option<Running> {
        match self.state.get() {
            State::Running(running) => Some(running),
            _ => None,
        }
    }

    /// Returns the error with which the program would have exited.
    pub(super) fn failure(&self) -> Option<String> {
        self.state.with(|state| match state {
            State::Failed(failure) => Some(failure.clone()),
            _ => None,
        })
    }

    /// Returns the response to a readiness probe.
    pub(super) fn probe(&self) -> Result<(), String> {
        match self.state.get() {
            State::Off => Err("it is off".into()),
            State::Starting => Err("it is joining".into()),
            State::Running(running) => running.process.can_serve().map_err(error_chain),
            State::Failed(failure) => Err(failure),
        }
    }

    #[track_caller]
    pub(super) fn replica(&self, kind: &str) -> Replica {
        let Some(running) = self.running() else { panic!("{}: {:?}", self.name(), self.probe()) };
        running.replicas.into_iter().find(|replica| replica.node().kind() == kind).unwrap()
    }
}

async fn join_nodes(machine: Machine, settings: Settings) -> devts::Result<Running> {
    let process = settings.process(&machine);
    let mut replicas = Vec::new();
    for kind in &settings.kinds {
        replicas.push(Replica::join(&process, kind, settings.bootstrap).await?);
    }
    Ok(Running { machine, process, replicas })
}
