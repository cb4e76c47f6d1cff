//! Runs a three-member `Store` whose state machine is a table. This process is one member, and the other two
//! are child processes.

use crate::Result;
use crate::host::Host;
use crate::process::{peak_memory, start_child, three_ports};
use bytes::Bytes;
use devts::Builder;
use devts_harness::Child;
use devts_nodes::store::{At, Machine, Store, StoreHandle, status};
use devts_rt::Runtime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The subcommand that starts one of the other members.
pub(crate) const SUBCOMMAND: &str = "store-member";
/// The maximum number of attempts to start a cluster in which this process is the leader. The first leader
/// is random.
const TRIES: usize = 50;
/// The interval between two probes of the turn latency.
const PROBE: Duration = Duration::from_millis(5);

/// A state machine that maps row numbers to values.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Table(BTreeMap<u64, Bytes>);

impl Machine for Table {
    const NAME: &'static str = "table";
    const MAX_BYTES: usize = 2 << 30;
    type Command = Vec<(u64, Bytes)>;
    type Reply = ();

    fn apply(&mut self, rows: Vec<(u64, Bytes)>, _at: &mut At) {
        self.0.extend(rows);
    }
}

/// Samples a member's turn latency and row count.
#[derive(Debug, Default)]
struct Probe {
    /// The longest wait for a turn since the last report, in microseconds.
    wait: AtomicU64,
    rows: AtomicU64,
}

impl Probe {
    fn start(store: &StoreHandle<Table>) -> Arc<Probe> {
        let probe = Arc::new(Probe::default());
        let node = store.node().clone();
        let seen = probe.clone();
        store.node().spawn(async move {
            loop {
                let begun = Instant::now();
                _ = node.with(|_, _| ()).await;
                seen.wait.fetch_max(begun.elapsed().as_micros() as u64, Relaxed);
                node.sleep(PROBE).await;
            }
        });
        let reader = store.clone();
        let seen = probe.clone();
        store.node().spawn(async move {
            loop {
                let rows = reader.read_local(|table| table.0.len() as u64).await;
                seen.rows.store(rows.unwrap_or_default(), Relaxed);
                reader.node().sleep(20 * PROBE).await;
            }
        });
        probe
    }

    fn report(&self) -> String {
        let peak_memory = peak_memory().unwrap_or_default();
        format!("{} {} {peak_memory}", self.wait.swap(0, Relaxed), self.rows.load(Relaxed))
    }
}

/// A member's measurements since its previous report.
pub(crate) struct Report {
    /// The longest wait for a turn.
    pub(crate) wait: Duration,
    pub(crate) rows: u64,
    /// The peak resident memory since the process started, in bytes.
    pub(crate) peak_memory: u64,
}

/// Runs `store-member DIRECTORY PORT PORT PORT`, where the first port is this member's own.
///
/// The member prints a report for each line on stdin, and exits when its parent does.
pub(crate) fn run(arguments: &[String]) -> Result {
    let (directory, ports) = arguments.split_first().ok_or("a member needs a directory")?;
    let directory = PathBuf::from(directory);
    let ports = ports.to_vec();
    Host::TokioMulti.run(async move |runtime| {
        let store = StoreHandle::from(member(&runtime, &directory, &ports)?.await?);
        let probe = Probe::start(&store);
        std::thread::spawn(move || {
            std::io::stdin().lines().for_each(|_| println!("{}", probe.report()));
            std::process::exit(0)
        });
        Ok(store.node().stopped().await?)
    })
}

fn member(runtime: &Arc<dyn Runtime>, directory: &Path, ports: &[String]) -> Result<Builder<Store<Table>>> {
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let node = devts::join(addresses.join(","), Store::open(directory)?.machine::<Table>());
    Ok(node.expect(3).bind(&*addresses[0]).timeout(Duration::from_secs(100)).runtime(runtime.clone()))
}

/// A running three-member cluster.
pub(crate) struct Trio {
    pub(crate) store: StoreHandle<Table>,
    probe: Arc<Probe>,
    others: Vec<Child>,
    directory: PathBuf,
    ports: [String; 3],
}

impl Trio {
    /// Starts a fresh cluster, retrying until this process is the leader.
    pub(crate) async fn start(runtime: &Arc<dyn Runtime>, directory: &Path) -> Result<Trio> {
        for _ in 0..TRIES {
            let directory = directory.join("devts");
            let ports = three_ports()?;
            std::fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
            let others = vec![spawn(&directory, &ports, 1)?, spawn(&directory, &ports, 2)?];
            let store = StoreHandle::from(member(runtime, &directory.join("0"), &ports)?.await?);
            let trio = Trio { probe: Probe::start(&store), store, others, directory, ports };
            trio.store.put("first", "").await?;
            let node = trio.store.node();
            let own = status(node).await.into_iter().find(|(id, _)| *id == node.id());
            if own.ok_or("this member is missing from its own view")?.1?.leads {
                return Ok(trio);
            }
            trio.stop().await?;
        }
        Err("cannot start a cluster in which this process is the leader".into())
    }

    /// Returns a member's data directory. This process is member 0.
    pub(crate) fn directory(&self, member: usize) -> PathBuf {
        self.directory.join(member.to_string())
    }

    /// Collects a report from each member.
    pub(crate) fn reports(&mut self) -> Result<Vec<Report>> {
        let others = self.others.iter().map(|other| Ok(other.query("")?));
        let parse = |line: Result<String>| {
            let numbers = line?.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
            let [wait, rows, peak_memory] = numbers[..] else {
                return Err("invalid report: expected three numbers".into());
            };
            Ok(Report { wait: Duration::from_micros(wait), rows, peak_memory })
        };
        std::iter::once(Ok(self.probe.report())).chain(others).map(parse).collect()
    }

    /// Kills the last member and restarts it with an empty data directory.
    pub(crate) fn replace_disk(&mut self) -> Result {
        self.others.pop();
        std::fs::rename(self.directory(2), self.directory.join("lost"))?;
        self.others.push(spawn(&self.directory, &self.ports, 2)?);
        Ok(())
    }

    /// Kills the last member and restarts it with its data directory.
    pub(crate) fn restart(&mut self) -> Result {
        self.others.pop();
        self.others.push(spawn(&self.directory, &self.ports, 2)?);
        Ok(())
    }

    /// Stops all members and removes their data directories.
    pub(crate) async fn stop(self) -> Result {
        self.store.node().stop().await?;
        drop(self.others);
        Ok(std::fs::remove_dir_all(self.directory)?)
    }
}

fn spawn(directory: &Path, ports: &[String; 3], member: usize) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg(SUBCOMMAND)
        .arg(directory.join(member.to_string()))
        .args(ports.iter().cycle().skip(member).take(3));
    start_child(command)
}
