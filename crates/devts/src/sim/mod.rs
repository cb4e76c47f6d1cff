//! Tests of *your* node in simulated clusters, with crashes, partitions and slow links.
//!
//! A whole cluster runs in one thread, on virtual time. Everything follows from one random seed, so a failing run can
//! be repeated exactly.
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
//!     sim.nodes(3, |_place| Store::default()); // at the first start, and after each restart
//!     let stores = sim.observe(|store: &Store| store.0.clone()); // after every turn
//!     sim.faults(Faults::only_partitions());
//!     sim.lasting(Duration::from_secs(30)); // then all faults end, and the cluster must settle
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
//! # Runs
//!
//! Each random seed makes one run in its own [`World`]. Nodes start on the machines `n1`, `n2` and so on, and form a
//! cluster. Then the workload begins, and faults occur: drawn from [`Sim::faults`] by the seed, or given by
//! [`Sim::plan`].
//!
//! After [`Sim::lasting`] all faults are healed and all stopped nodes are started. Within [`Sim::settling`] the
//! cluster must settle: the workload has ended, every node sees every other, and all events are handled or reported
//! as gaps. Finally the invariants of `eventually` must come to hold.
//!
//! Every run also checks that events arrive once and in their emitter's order, that gaps are reported, that views
//! become equal again, and that no node panics.
//!
//! The first seeds run twice, to check that a run depends on its seed alone. If your node iterates a `HashMap`, reads
//! `SystemTime` or draws its own random numbers, its runs differ, and the test fails.
//!
//! # When it fails
//!
//! [`Seeds::check`] repeats the failing run, removes faults that are not needed for the failure, draws a timeline,
//! and panics with a report. Its last line is the command that repeats the run:
//!
//! ```text
//! seed 3, at 70.050 s: eventually "every acknowledged write is everywhere" does not hold within 10s: n1 lacks 8
//!   seen     n1 has {1, 2, 3, 4, 5, 6, 7, 9, 10}
//!            n2 has {1, 2, 3, 4, 5, 6, 7, 9, 10}
//!   faults   2 of 4 are enough:
//!     at 800ms kill n2
//!     at 800ms start n2
//!   timeline target/devts-sim/writes_are_kept-3.svg
//!   replay   DEVTS_SEED=3 cargo test -p store writes_are_kept
//! ```
//!
//! | variable | meaning |
//! |---|---|
//! | `DEVTS_SEED=77` | runs only seed 77 |
//! | `DEVTS_SEEDS=1000` | runs this many seeds in each test |
//!
//! # Lower layers
//!
//! [`SimCluster`] is the cluster without seeds and invariants. [`World`] and [`Machine`] are the simulated runtime
//! below it. [`block_on`] runs one future on a machine, for tests that run on every runtime.
//!
//! The second node below has a wrapped transport: every other dial fails. To change bytes too, wrap the streams that `connect` and `accept`
//! return. Such a wrapper works on tokio and smol, too.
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
//!     fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> { self.inner.listen(address) }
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
mod replay;
mod run;
mod scenario;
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
pub use run::Run;
pub use scenario::{Gaps, Sim};
pub use seeds::Seeds;
pub use shared::Shared;
pub use summary::Summary;

/// The simulated runtime with all its parts: traces, timelines, and checkers for plain data.
pub use devts_sim as host;
pub use devts_sim::{
    Difference, Disk, Fault, FaultError, Faults, File, Machine, MachineId, Nodes, Plan, PlanError, Settings,
    Step, StepError, Stuck, World,
};

use crate::Runtime;
use std::future::Future;
use std::sync::Arc;

/// A test with this many random seeds, from 0. [`Seeds::check`] runs them on all cores. See [the module](self).
pub fn seeds(count: u64) -> Seeds {
    Seeds::new(count)
}

/// Runs a future on one simulated machine, which it gets as a runtime. For tests that run on every runtime.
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
/// If the future cannot end, or uses threads or real time.
pub fn block_on<F: Future>(seed: u64, work: impl FnOnce(Arc<dyn Runtime>) -> F) -> F::Output {
    let world = World::new(seed);
    let machine = Arc::new(world.machine("n1"));
    world.block_on(work(machine)).unwrap_or_else(|stuck| panic!("seed {seed}: {stuck}"))
}
