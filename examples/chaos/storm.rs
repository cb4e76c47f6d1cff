//! Runs the five member processes and injects faults: kills, pauses and network partitions.

use crate::network::Network;
use crate::process::Process;
use crate::progress::{Tone, print_progress};
use devts::Result;
use devts::rt::Runtime;
use devts_sim::Rng;
use devts_sim::check::LifeId;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const NODES: u16 = 5;
/// The node id of the live page. It is always on the majority side of a partition.
pub(crate) const VIEWER: u8 = 6;
/// The minimum number of processes that stay joined and running, so that a joiner always finds a live seed.
const MIN_RUNNING: usize = 3;
const TICK: Duration = Duration::from_millis(50);

pub(crate) struct Storm {
    runtime: Arc<dyn Runtime>,
    network: Network,
    directory: PathBuf,
    rng: Rng,
    processes: Vec<Process>,
    /// The time at which the current partition heals.
    heals_at: Option<Instant>,
    /// The number of injection rounds so far, which selects the next type of fault.
    rounds: u32,
    /// The number of injected faults of each type.
    killed: usize,
    paused: usize,
    cut: usize,
}

impl fmt::Display for Storm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} times killed, {} times paused, {} times cut", self.killed, self.paused, self.cut)
    }
}

impl Storm {
    /// Starts the first process, which founds the cluster, and then the others.
    pub(crate) async fn new(
        runtime: Arc<dyn Runtime>,
        network: Network,
        directory: &Path,
        seed: u64,
    ) -> Result<Storm> {
        let mut storm = Storm {
            runtime,
            network,
            directory: directory.to_owned(),
            rng: Rng::new(seed),
            processes: Vec::new(),
            heals_at: None,
            rounds: 0,
            killed: 0,
            paused: 0,
            cut: 0,
        };
        storm.start(LifeId::new(0, 0))?;
        storm.wait_until_joined().await?;
        (1..NODES).try_for_each(|node| storm.start(LifeId::new(node, 0)))?;
        storm.wait_until_joined().await?;
        Ok(storm)
    }

    /// Returns the addresses of all processes that have joined.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.processes.iter().filter_map(|process| process.address.clone()).collect()
    }

    /// Waits for a random delay and injects the next fault, cycling through kills, partitions and pauses.
    pub(crate) async fn strike(&mut self) -> Result {
        let delay = Duration::from_millis(1000 + self.rng.below(2500));
        self.run(delay).await?;
        self.rounds += 1;
        match self.rounds % 4 {
            2 => self.partition(),
            3 => self.pause(),
            _ => self.kill(),
        }
    }

    /// Heals the network, resumes paused processes, and asks all processes to stop emitting.
    pub(crate) async fn calm(&mut self) -> Result {
        self.heal();
        self.processes.iter_mut().try_for_each(Process::wake)?;
        self.wait_until_joined().await?;
        self.processes.iter_mut().try_for_each(Process::rest)
    }

    /// Shuts all processes down gracefully.
    pub(crate) fn end(self) -> Result {
        Process::end(self.processes)
    }

    /// Lets the processes run for `time`, lifting pauses and partitions as they expire.
    pub(crate) async fn run(&mut self, time: Duration) -> Result {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.runtime.sleep(TICK).await;
            self.processes.iter_mut().try_for_each(Process::look)?;
            if self.heals_at.is_some_and(|heals_at| heals_at <= Instant::now()) {
                self.heal();
            }
        }
        Ok(())
    }

    /// Waits until all processes have joined. Fails if a process exits because it cannot join.
    async fn wait_until_joined(&mut self) -> Result {
        while self.processes.iter().any(|process| process.address.is_none()) {
            self.run(TICK).await?;
        }
        Ok(())
    }

    fn start(&mut self, id: LifeId) -> Result {
        let mut program = Command::new(std::env::current_exe()?);
        program.env("CHAOS_RELAY", self.network.port.to_string());
        if devts_example_runtime::requested().is_some() || cfg!(not(all(feature = "smol", feature = "tokio")))
        {
            program.env("DEVTS_RUNTIME", self.runtime.name());
        }
        self.processes.push(Process::start(id, program, &self.directory, &self.processes)?);
        Ok(())
    }

    fn kill(&mut self) -> Result {
        let Some(index) = self.choose() else { return Ok(()) };
        let mut process = self.processes.swap_remove(index);
        process.kill()?;
        self.killed += 1;
        let LifeId { machine, boot, .. } = process.id;
        print_progress(Tone::Fault, format_args!("kill   n{}, and start it again", machine + 1));
        self.start(LifeId::new(machine, boot + 1))
    }

    fn pause(&mut self) -> Result {
        let Some(index) = self.choose() else { return Ok(()) };
        let time = Duration::from_millis(1000 + self.rng.below(5000));
        let process = &mut self.processes[index];
        process.pause(time)?;
        self.paused += 1;
        let node = process.id.machine + 1;
        let seconds = time.as_secs_f64();
        print_progress(Tone::Fault, format_args!("pause  n{node} for {seconds:.1} s"));
        Ok(())
    }

    /// Picks a random running process as the victim of a fault. Returns `None` if too few would remain.
    fn choose(&mut self) -> Option<usize> {
        let awake: Vec<usize> =
            (0..self.processes.len()).filter(|index| self.processes[*index].is_awake()).collect();
        (awake.len() > MIN_RUNNING).then(|| awake[self.rng.below(awake.len() as u64) as usize])
    }

    /// Partitions two nodes from the rest of the cluster, or cuts only the link between them.
    fn partition(&mut self) -> Result {
        if self.heals_at.is_some() {
            return Ok(());
        }
        let mut others: Vec<u8> = (1..=NODES as u8).collect();
        let [a, b] = [0; 2].map(|_| others.swap_remove(self.rng.below(others.len() as u64) as usize));
        let one = a.min(b);
        let two = a.max(b);
        let time = Duration::from_millis(5000 + self.rng.below(4000));
        let seconds = time.as_secs_f64();
        let what = if self.rng.percent(30) {
            self.network.cut(&[one], &[two]);
            format!("the link between n{one} and n{two}")
        } else {
            others.push(VIEWER);
            self.network.cut(&[one, two], &others);
            format!("n{one} and n{two} off from the others")
        };
        print_progress(Tone::Fault, format_args!("cut    {what} for {seconds:.1} s"));
        self.cut += 1;
        self.heals_at = Some(Instant::now() + time);
        Ok(())
    }

    fn heal(&mut self) {
        if self.heals_at.take().is_some() {
            self.network.heal();
            print_progress(Tone::Good, "heal   all links");
        }
    }
}
