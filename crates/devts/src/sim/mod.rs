//! Deterministic simulation testing: runs your node in a simulated cluster with crashes, partitions and slow
//! links.
//!
//! The whole cluster runs on one thread in virtual time. All nondeterminism is derived from one random seed,
//! so a failing run can be reproduced exactly.
//!
//! ```
//! use devts::sim::{Faults, Run, Sim};
//! use devts::{Context, Event, Node};
//! use serde::{Deserialize, Serialize};
//! use std::collections::BTreeSet;
//! use std::time::Duration;
//!
//! #[derive(Clone, Serialize, Deserialize, Event)]
//! #[event("store.put")]
//! struct Put(u64);
//!
//! #[derive(Default)]
//! struct Store(BTreeSet<u64>);
//!
//! #[devts::node("store")]
//! impl Node for Store {
//!     #[on]
//!     fn put(&mut self, Put(value): Put) {
//!         self.0.insert(value);
//!     }
//!     #[snapshot]
//!     fn snapshot(&self) -> BTreeSet<u64> {
//!         self.0.clone()
//!     }
//!     #[restore]
//!     fn restore(&mut self, values: BTreeSet<u64>) {
//!         self.0 = values;
//!     }
//! }
//!
//! # fn main() {
//! // In a `#[test]`:
//! devts::sim::seeds(5).check(|sim: &mut Sim<Store>| {
//!     sim.nodes(3, |_place| Store::default()); // called on every start and restart
//!     let stores = sim.observe(|store: &Store| store.0.clone()); // sampled after every turn
//!     sim.faults(Faults::only_partitions());
//!     sim.lasting(Duration::from_secs(30)); // afterwards faults are healed and the cluster must settle
//!     sim.workload(async |run: Run<Store>| {
//!         let mut value = 0;
//!         while !run.is_over() {
//!             value += 1;
//!             if let Some(node) = run.pick() {
//!                 node.with(move |store, cx| {
//!                     store.0.insert(value);
//!                     cx.emit(Put(value))
//!                 })
//!                 .await??;
//!             }
//!             run.sleep(Duration::from_millis(200)).await;
//!         }
//!         Ok(())
//!     });
//!     sim.eventually("all stores are equal", Duration::from_secs(1), move || stores.all_equal());
//! });
//! # }
//! ```
//!
//! # How a run works
//!
//! Each random seed produces one run in a fresh [`World`]:
//!
//! 1. Nodes start on the machines `n1`, `n2`, ... and form a cluster.
//! 2. The workload starts and faults are injected. The faults are either generated from the seed and
//!    [`Sim::faults`], or scripted with [`Sim::plan`].
//! 3. After the time set with [`Sim::lasting`], all faults are healed and all stopped nodes are restarted.
//! 4. The cluster must settle within the time set with [`Sim::settling`]: the workload has finished, every
//!    node has every other node in its view, and every event has been handled or reported as part of a gap.
//! 5. The [`Sim::eventually`] invariants must become true.
//!
//! In addition to your invariants, every run checks that events are handled once and in emit order, that lost
//! events are reported as gaps, that views converge, and that no node panics.
//!
//! The first few seeds run twice to check for nondeterminism. If your node iterates over a `HashMap`, reads
//! `SystemTime` or uses its own source of randomness, the two runs diverge and the test fails.
//!
//! To test what happens when a node is offline for days, shorten `engine.forget_after` in the nodes'
//! [`Config`](crate::Config), so that minutes of virtual time have the same effect.
//!
//! To test the upgrade from one release of your program to the next, use [`Sim::releases`].
//!
//! # What is simulated
//!
//! * **Machines.** Each machine has a resolvable host name such as `n1`, a monotonic clock, a wall clock, a
//!   disk and one process. The monotonic clock starts at a different value in each process, which exposes
//!   nodes that send or persist `cx.now()`.
//! * **Time.** Virtual time advances in steps of 1 ms, and the seed determines the order of tasks within a
//!   step. Handlers take no virtual time.
//! * **Connections.** As with TCP, data can be delayed and connections can stall or be reset, but bytes are
//!   never lost or reordered. A partition does not close connections, so both ends simply stop receiving
//!   data.
//! * **Crashes.** Killing a process closes its connections. A power loss leaves them half-open and discards
//!   disk writes that were not fsynced.
//!
//! On Linux with glibc, setting `GLIBC_TUNABLES=glibc.malloc.hugetlb=1` speeds up simulations of hundreds of
//! nodes by up to 50 %.
//!
//! # Failure reports
//!
//! When a run fails, [`Seeds::check`] replays it, shrinks the fault plan to the faults that are needed for
//! the failure, renders a timeline, and panics with a report. The last line of the report is a command that
//! reproduces the run:
//!
//! ```text
//! seed 3, at 70.050 s: eventually "acknowledged writes survive" does not hold within 10s: n1 is missing 8
//!   seen     n1 has {1, 2, 3, 4, 5, 6, 7, 9, 10}
//!            n2 has {1, 2, 3, 4, 5, 6, 7, 9, 10}
//!   faults   2 of 4 are enough:
//!     at 800ms kill n2
//!     at 800ms start n2
//!   timeline target/devts-sim/writes_are_kept-3.svg
//!   replay   DEVTS_SEED=3 cargo test -p store writes_are_kept
//! ```
//!
//! | environment variable | effect |
//! |---|---|
//! | `DEVTS_SEED=77` | runs only seed 77 |
//! | `DEVTS_SIM_RUNS=1000` | runs this many seeds in each test |
//! | `DEVTS_SIM_STRICT_DISKS=1` | makes all disks [strict](Disk::set_strict), as on Windows |
//!
//! # Lower layers
//!
//! [`SimCluster`] runs a cluster without the seed loop and the invariants. [`World`] and [`Machine`] are the
//! simulated runtime underneath it. [`block_on`] runs a single future on one simulated machine, which is
//! useful for tests that are generic over the runtime.
//!
//! To inject your own network faults, wrap a node's transport. In the example below, every other connection
//! attempt of the second node fails. To corrupt data as well, wrap the streams that `connect` and `accept`
//! return. The same wrapper also works on tokio and smol.
//!
//! ```
//! use devts::rt::{BoxFuture, Listener, Runtime, Stream, Transport};
//! use devts::sim::{Fault, World};
//! use std::net::SocketAddr;
//! use std::sync::Arc;
//! use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
//! use std::{io, time::Duration};
//!
//! #[derive(Debug)]
//! struct Unreliable { inner: Arc<dyn Transport>, dials: AtomicU32 }
//!
//! impl Transport for Unreliable {
//!     fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
//!         self.inner.listen(address)
//!     }
//!     fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> { self.inner.resolve(name) }
//!     fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
//!         match self.dials.fetch_add(1, Relaxed) % 2 {
//!             0 => Box::pin(async { Err(io::ErrorKind::ConnectionReset.into()) }),
//!             _ => self.inner.connect(address),
//!         }
//!     }
//! }
//!
//! struct Quiet;
//!
//! #[devts::node("quiet")]
//! impl devts::Node for Quiet {}
//!
//! fn main() -> devts::Result {
//!     let world = World::new(7);                                  // the random seed
//!     let [one, two] = ["n1", "n2"].map(|name| world.machine(name));
//!     world.block_on(async {
//!         let _first = devts::join((), Quiet).runtime(one.clone()).bind("127.0.0.1:4000").await?;
//!         let transport = Unreliable { inner: two.transport(), dials: AtomicU32::new(0) };
//!         let second = devts::join("n1:4000", Quiet).runtime(two).transport(transport).must_join().await?;
//!         assert_eq!(second.view().len(), 2);
//!         world.apply(&Fault::kill(one.id()))?;
//!         world.sleep(Duration::from_secs(5)).await;              // virtual time
//!         assert_eq!(second.view().len(), 1);
//!         Ok(())
//!     })?
//! }
//! ```

mod cluster;
mod delivery;
mod examine;
mod execution;
mod failure;
mod first_failure;
mod history;
mod invariants;
mod observe;
pub(crate) mod panics;
mod place;
mod recorder;
mod releases;
mod replay;
mod run;
mod scenario;
mod seed_choice;
mod seeds;
mod settle;
mod shared;
mod summary;

pub use cluster::SimCluster;
pub use execution::Outcome;
pub use failure::{Broken, Failure};
pub use history::{Comparing, History, Reading, Writing};
pub use invariants::Verdict;
pub use observe::Observed;
pub use place::Place;
pub use recorder::Counts;
pub use releases::{Deployments, Release};
pub use run::Run;
pub use scenario::{Gaps, Sim};
pub use seeds::Seeds;
pub use shared::Shared;
pub use summary::Summary;

/// The complete simulated runtime, including traces, timelines and the standalone checkers.
pub use devts_sim as host;
pub use devts_sim::{
    Difference, Disk, Fault, FaultError, Faults, File, Machine, MachineId, Nodes, Plan, PlanError, Settings,
    Step, StepError, Stuck, World,
};

use devts_rt::Runtime;
use std::future::Future;
use std::sync::Arc;

/// Creates a test that runs the random seeds `0..count`.
///
/// Call [`Seeds::check`] to run them in parallel on all cores. See the [module documentation](self) for an
/// example.
pub fn seeds(count: u64) -> Seeds {
    Seeds::new(count)
}

/// Runs a future to completion on one simulated machine.
///
/// `work` receives the machine as its runtime. This is useful for tests that are generic over the runtime.
///
/// ```
/// use std::time::Duration;
/// let hour = Duration::from_secs(3600);
/// let passed = devts::sim::block_on(7, |runtime| async move {
///     runtime.sleep(hour).await;
///     runtime.now()
/// });
/// assert!(passed >= hour);
/// ```
///
/// # Panics
///
/// Panics if the future deadlocks, or if it depends on other threads or on real time.
pub fn block_on<F: Future>(seed: u64, work: impl FnOnce(Arc<dyn Runtime>) -> F) -> F::Output {
    let world = World::new(seed);
    let machine = Arc::new(world.machine("n1"));
    world.block_on(work(machine)).unwrap_or_else(|stuck| panic!("seed {seed}: {stuck}"))
}
