//! Runs a three-member `Store` whose state machine is a table. This process is one member, and the other two
//! are child processes.

use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::lines::{self, query};
use crate::meter::peak_memory;
use crate::place::{MEMBERS, Place, start_peers};
use bytes::Bytes;
use devts_harness::{Directory, Fleet};
use devts_nodes::store::{At, Machine, Store, StoreHandle, status};
use devts_rt::Runtime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The subcommand that starts one of the other members.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("store-member", run);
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

    fn report(&self) -> Report {
        Report {
            wait: Duration::from_micros(self.wait.swap(0, Relaxed)),
            rows: self.rows.load(Relaxed),
            peak_memory: peak_memory(std::process::id()).unwrap_or_default(),
        }
    }
}

/// A member's measurements since its previous report.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    /// The longest wait for a turn.
    pub(crate) wait: Duration,
    pub(crate) rows: u64,
    /// The peak resident memory since the process started, in bytes.
    pub(crate) peak_memory: u64,
}

/// Prints a report for each line on stdin, and exits when the parent does.
fn run(_: &Flags) -> Result {
    Host::TokioMulti.run(async move |runtime| {
        let store = join(Place::from_env()?, &runtime).await?;
        let probe = Probe::start(&store);
        std::thread::spawn(move || {
            std::io::stdin().lines().for_each(|_| lines::print(&probe.report()));
            std::process::exit(0)
        });
        Ok(store.node().stopped().await?)
    })
}

async fn join(place: Place, runtime: &Arc<dyn Runtime>) -> Result<StoreHandle<Table>> {
    let node = place.join(Store::on(devts::rt::directory(&place.directory)?).machine::<Table>(), runtime);
    Ok(node.timeout(Duration::from_secs(100)).await?.into())
}

/// A running three-member cluster. This process is member 0.
pub(crate) struct Trio {
    pub(crate) store: StoreHandle<Table>,
    pub(crate) fleet: Fleet,
    probe: Arc<Probe>,
    _directory: Directory,
}

impl Trio {
    /// Starts a fresh cluster, retrying until this process is the leader.
    pub(crate) async fn start(runtime: &Arc<dyn Runtime>, parent: &Path) -> Result<Trio> {
        for _ in 0..TRIES {
            let directory = Directory::within(parent, "state")?;
            let fleet = start_peers(directory.path(), &[SUBCOMMAND.name])?;
            let store = join(Place::of(&fleet, 0)?, runtime).await?;
            let trio = Trio { probe: Probe::start(&store), store, fleet, _directory: directory };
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

    /// Collects a report from each member.
    pub(crate) fn reports(&self) -> Result<Vec<Report>> {
        let others = (1..MEMBERS).map(|index| query(&self.fleet[index], &()));
        std::iter::once(Ok(self.probe.report())).chain(others).collect()
    }

    /// Stops all members and removes their data directories.
    pub(crate) async fn stop(self) -> Result {
        Ok(self.store.node().stop().await?)
    }
}
