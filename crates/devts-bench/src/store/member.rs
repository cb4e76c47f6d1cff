//! One of the three processes of a side. It responds to each line on stdin with one line.

use super::floor;
use super::machines::{Count, NoEngine};
use crate::Result;
use crate::host::Host;
use devts_nodes::store::{Machine, OnDisk, Store, StoreHandle, status};
use devts_rt::Runtime;
use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The subcommand that starts a member.
pub(crate) const SUBCOMMAND: &str = "store-side";
/// The line that asks whether the member is the leader. Any other line is a [`Load`].
pub(super) const LEADS: &str = "leads";

/// How long a load runs.
const TIME: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    Floor,
    Machine,
    DiskMachine,
    /// Writes to the map of a store, with one key for each writer.
    Put,
}

impl Side {
    /// The floor comes first.
    pub(super) const ALL: [Side; 4] = [Side::Floor, Side::Machine, Side::DiskMachine, Side::Put];

    pub(super) fn name(self) -> &'static str {
        match self {
            Side::Floor => "floor",
            Side::Machine => "Machine",
            Side::DiskMachine => "DiskMachine",
            Side::Put => "put",
        }
    }
}

/// Concurrent writers, each of which has one command in flight.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Load {
    pub(super) writers: usize,
    pub(super) bytes: usize,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.writers, self.bytes)
    }
}

impl FromStr for Load {
    type Err = Box<dyn Error + Send + Sync>;

    fn from_str(line: &str) -> Result<Load> {
        let (writers, bytes) = line.split_once(' ').ok_or("invalid load: expected two numbers")?;
        Ok(Load { writers: writers.parse()?, bytes: bytes.parse()? })
    }
}

/// The result of a load.
pub(super) struct Sample {
    /// Commits per second.
    pub(super) rate: f64,
    pub(super) median_micros: f64,
    pub(super) p99_micros: f64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.rate, self.median_micros, self.p99_micros)
    }
}

impl FromStr for Sample {
    type Err = Box<dyn Error + Send + Sync>;

    fn from_str(line: &str) -> Result<Sample> {
        match line.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?[..] {
            [rate, median_micros, p99_micros] => Ok(Sample { rate, median_micros, p99_micros }),
            _ => Err("invalid sample: expected three numbers".into()),
        }
    }
}

#[derive(Clone)]
enum Member {
    FloorLeader(floor::Leader),
    FloorFollower,
    Machine(StoreHandle<Count>),
    DiskMachine(StoreHandle<OnDisk<NoEngine>>),
    Put(StoreHandle),
}

/// Runs `store-side SIDE INDEX DIRECTORY PORT PORT PORT`, until stdin is closed.
pub(crate) fn run(arguments: &[String]) -> Result {
    let [side, index, directory, ports @ ..] = arguments else { return Err("too few arguments".into()) };
    let side = Side::ALL.into_iter().find(|known| known.name() == side).ok_or("unknown side")?;
    let index: usize = index.parse()?;
    let directory = PathBuf::from(directory);
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    Host::TokioMulti.run(async move |runtime| {
        let member = Member::start(side, index, &directory, &addresses, &runtime).await?;
        let mut line = String::new();
        while std::io::stdin().read_line(&mut line)? > 0 {
            match std::mem::take(&mut line).trim() {
                LEADS => println!("{}", member.leads().await),
                load => println!("{}", member.run(load.parse()?, &runtime).await?),
            }
        }
        Ok(())
    })
}

impl Member {
    async fn start(
        side: Side,
        index: usize,
        directory: &Path,
        addresses: &[String],
        runtime: &Arc<dyn Runtime>,
    ) -> Result<Member> {
        let store = || Store::open(directory);
        Ok(match side {
            Side::Floor if index == 0 => {
                Member::FloorLeader(floor::Leader::start(directory, &addresses[1..])?)
            }
            Side::Floor => floor::follow(directory, &addresses[index]).map(|()| Member::FloorFollower)?,
            Side::Machine => Member::Machine(join(store()?.machine(), index, addresses, runtime).await?),
            Side::DiskMachine => {
                let store = store()?.disk_machine(NoEngine::default());
                Member::DiskMachine(join(store, index, addresses, runtime).await?)
            }
            Side::Put => Member::Put(join(store()?, index, addresses, runtime).await?),
        })
    }

    async fn leads(&self) -> bool {
        let node: &devts::Cluster = match self {
            Member::FloorLeader(_) => return true,
            Member::FloorFollower => return false,
            Member::Machine(store) => store.node(),
            Member::DiskMachine(store) => store.node(),
            Member::Put(store) => store.node(),
        };
        let statuses = status(node).await;
        statuses
            .iter()
            .any(|(id, status)| *id == node.id() && status.as_ref().is_ok_and(|status| status.leads))
    }

    async fn commit(&self, writer: usize, text: String) -> Result {
        match self {
            Member::FloorLeader(leader) => leader.commit(text).await?,
            Member::FloorFollower => return Err("only the leader of the floor takes commands".into()),
            Member::Machine(store) => _ = store.apply(text).await?,
            Member::DiskMachine(store) => _ = store.apply(text).await?,
            Member::Put(store) => _ = store.put(writer.to_string(), text).await?,
        }
        Ok(())
    }

    /// Commits until the time is up, and returns the latency of each commit.
    async fn write(&self, writer: usize, bytes: usize, start: Instant) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        let mut called = Instant::now();
        while called < start + TIME {
            self.commit(writer, "x".repeat(bytes)).await?;
            let now = Instant::now();
            latencies.push(now - std::mem::replace(&mut called, now));
        }
        Ok(latencies)
    }

    async fn run(&self, Load { writers, bytes }: Load, runtime: &Arc<dyn Runtime>) -> Result<Sample> {
        let (done, results) = async_channel::bounded(writers);
        let start = Instant::now();
        for writer in 0..writers {
            let member = self.clone();
            let done = done.clone();
            runtime.spawn(Box::pin(
                async move { _ = done.send(member.write(writer, bytes, start).await).await },
            ));
        }
        let mut latencies = Vec::new();
        for _ in 0..writers {
            latencies.push(results.recv().await??);
        }
        let elapsed = start.elapsed();
        let mut latencies = latencies.concat();
        latencies.sort_unstable();
        let micros = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e6;
        let rate = latencies.len() as f64 / elapsed.as_secs_f64();
        Ok(Sample { rate, median_micros: micros(50), p99_micros: micros(99) })
    }
}

async fn join<M: Machine>(
    store: Store<M>,
    index: usize,
    addresses: &[String],
    runtime: &Arc<dyn Runtime>,
) -> Result<StoreHandle<M>> {
    let node = devts::join(addresses.join(","), store).expect(3).bind(&*addresses[index]);
    Ok(node.runtime(runtime.clone()).await?.into())
}
