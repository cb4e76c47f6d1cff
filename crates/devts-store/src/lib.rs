//! A linearizable store replicated with Raft: your own state machine, a small map, leases and cron schedules.
//!
//! Start a [`Store`] node in each instance of your service, and use it through a [`StoreHandle`]. This
//! program replicates a counter. Its [`Process`](devts::Process) takes the addresses, the number of voters
//! and the data directory from [environment variables](devts::Process::from_env), and runs alone if there are
//! none.
//!
//! ```no_run
//! use devts::{Process, Result};
//! use devts_store::{At, Machine, Store, StoreHandle};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Counter(u64);
//!
//! impl Machine for Counter {
//!     const NAME: &'static str = "counter";
//!     type Command = u64;
//!     type Reply = u64;
//!
//!     fn apply(&mut self, amount: u64, _at: &mut At) -> u64 {
//!         self.0 = self.0.saturating_add(amount);
//!         self.0
//!     }
//! }
//!
//! fn main() -> Result {
//!     devts::block_on(async {
//!         let process = Process::from_env()?;
//!         let store = Store::on(process.disk("counter")?).machine::<Counter>();
//!         let counter = StoreHandle::from(process.join(store).await?);
//!         println!("this is start number {}", counter.apply(1).await?);
//!         process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
//!     })
//! }
//! ```
//!
//! Every store also contains a key-value map, with or without a state machine:
//!
//! ```
//! # use devts_store::{Store, StoreError, StoreHandle};
//! # fn main() -> devts::Result { devts::block_on(async {
//! # let process = devts::Process::temporary()?;
//! let store = StoreHandle::from(process.join(Store::on(process.disk("store")?)).await?);
//!
//! let version = store.put("limits/api", "100").await?; // durable on a quorum
//! store.put("limits/api", "200").if_version(version).await?;
//! let stale = store.put("limits/api", "300").if_version(version).await;
//! assert!(matches!(stale, Err(StoreError::Changed { .. })));
//! assert_eq!(store.get("limits/api").await?.expect("the key was written").value, "200");
//! # process.stop().await }) }
//! ```
//!
//! The first start needs as many instances as `DEVTS_EXPECT` says. After that, the store makes progress as
//! long as a quorum of its voters can reach each other. Calls are retried through leader elections until they
//! [time out](StoreHandle::within), and [`StoreError`] says whether a failed write may have been applied.
//!
//! # Where to start
//!
//! | To | Start with | Related types |
//! |---|---|---|
//! | run a store | [`Store`], [`StoreHandle`] | [`StoreError`], [`InvalidKind`] |
//! | replicate a state in memory | [`Machine`], [`StoreHandle::apply`] | [`At`] |
//! | replicate a storage engine | [`DiskMachine`], [`StoreHandle::barrier`] | [`Snapshot`], [`OnDisk`] |
//! | react to every command | [`At::announce`], [`StoreHandle::subscribe`] | [`Announced`] |
//! | test a state machine | [`Check`], and `kit` with the feature `sim` | |
//! | apply a command later | [`At::timers`] | [`Timers`], [`TimerError`] |
//! | read, write and watch keys | [`StoreHandle::get`], [`StoreHandle::put`] | [`Put`], [`Versioned`], [`Change`] |
//! | run a task on one node at a time | [`StoreHandle::lease`] | [`LeaseBuilder`], [`Lease`] |
//! | run a cron job on one node | [`LeaseBuilder::schedule`] | [`Schedule`], [`Due`], [`Missed`], [`Retry`], [`ScheduleError`] |
//! | list leases and cron runs | [`leases()`] | [`Leases`], [`LeaseInfo`], [`Runs`], [`CurrentRun`], [`RunRecord`], [`RunOutcome`], [`Stamp`] |
//! | find the leader and the voters | [`StoreHandle::leader`], [`StoreHandle::voters`] | [`Leader`], [`Voter`] |
//! | check the health of a store | [`StoreHandle::local_status`], [`status()`] | [`Status`], [`ReplicaStatus`], [`Availability`] |
//! | use a store from a script | [`RemoteStore`] | [`RemoteChanges`], [`RemoteChange`] |
//!
//! `devts-nodes` builds job queues, streams and backups on this crate, and re-exports it as
//! `devts_nodes::store`. The log target of a store is `devts::store`.
//!
//! # Feature flags
//!
//! | Feature | Enables |
//! |---|---|
//! | `cron` (default) | Schedules, and the time zone database that they need. |
//! | `sim` | The module `kit`, which tests a [`DiskMachine`] in the simulator. |
//!
//! # The manual
//!
//! The manual is not part of the packages: you find it in the directory `docs` of the source repository. It
//! has complete programs, the guarantees of a store, recipes for common tasks and a guide for moving from
//! openraft. It also explains how to operate and back up a store, and how to recover from a bug in a state
//! machine.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(feature = "cron"),
    allow(dead_code, reason = "only schedules write the records of their runs")
)]

#[doc(hidden)]
#[path = "private.rs"]
pub mod __private;
mod api;
mod batching;
mod client;
#[cfg(feature = "cron")]
mod cron;
mod disk_machine;
mod error;
mod format;
#[cfg(test)]
use devts_fixtures::from_seeds;
mod id;
#[cfg(feature = "sim")]
#[cfg_attr(docsrs, doc(cfg(feature = "sim")))]
pub mod kit;
mod lease;
mod lease_state;
mod machine;
mod raft;
mod remote;
mod rules;
#[cfg(feature = "cron")]
mod schedule;
mod server;
mod status;
mod storage;
mod support;
mod triage;
mod waiters;

pub use api::handle::StoreHandle;
pub use api::lease::Lease;
pub use api::lease_builder::LeaseBuilder;
pub use api::node::Store;
pub use api::put::Put;
#[cfg(feature = "cron")]
pub use api::schedule::Schedule;
pub use api::timers::Timers;
#[cfg(feature = "cron")]
pub use cron::schedule::{Due, ScheduleError};
pub use disk_machine::DiskMachine;
pub use disk_machine::on_disk::OnDisk;
pub use disk_machine::snapshot::Snapshot;
pub use error::StoreError;
pub use error::invalid::InvalidKind;
#[cfg(feature = "cron")]
pub use lease_state::jobs::Missed;
pub use lease_state::runs::{CurrentRun, RunOutcome, RunRecord, Runs};
pub use machine::check::Check;
pub use machine::events::Announced;
pub use machine::timers::TimerError;
pub use machine::{At, Machine};
pub use remote::RemoteStore;
pub use status::leader::Leader;
pub use status::voter::Voter;
pub use status::{Availability, LeaseInfo, Leases, ReplicaStatus, Status, leases, status};
pub use storage::map::Versioned;
pub use support::attempt::retry::Retry;
pub use support::remote::{Change as RemoteChange, RemoteChanges};
pub use support::stamp::Stamp;
pub use waiters::watchers::Change;
