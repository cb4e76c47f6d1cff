//! A linearizable store replicated with Raft: a small map, leases, cron schedules and your own state machine.
//!
//! Start a [`Store`] node in each instance of your service, and use it through a [`StoreHandle`]:
//!
//! ```
//! use devts_store::{Store, StoreError, StoreHandle};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let process = devts::Process::temporary()?; // in production, `Process::from_env()`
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
//! | to | use |
//! |---|---|
//! | read, write and compare-and-swap keys | [`StoreHandle::get`], [`StoreHandle::put`], [`Put::if_version`] |
//! | run a task on one node at a time | [`StoreHandle::lease`], [`LeaseBuilder::spawn`] |
//! | run a cron job on one node | [`LeaseBuilder::schedule`] |
//! | replicate your own state | [`Machine`], [`StoreHandle::apply`] |
//! | replicate a storage engine, such as SQLite | [`DiskMachine`], [`StoreHandle::barrier`] |
//! | apply a command at a later time | [`At::timers`] |
//! | use the map from a node of another kind | [`RemoteStore`] |
//! | follow or move the leadership | [`StoreHandle::watch_leader`], [`StoreHandle::take_leadership`] |
//! | inspect the cluster | [`status()`], [`leases()`] |
//!
//! `devts-nodes` builds job queues, streams and backups on this crate, and re-exports it as
//! `devts_nodes::store`. The log targets of a store start with that path, whichever crate you depend on.
//!
//! # Availability
//!
//! Pass the number of voters to [`expect`](devts::Builder::expect). The first start needs at least that many
//! nodes. After that, the store makes progress as long as a quorum (more than half) of the voters can reach
//! each other. Calls retry through leader elections, and fail after 10 s unless [`StoreHandle::within`] sets
//! another timeout. [`StoreError`] says whether a failed write may have been applied.
//!
//! [`vote`](devts::Builder::vote) and [`zone`](devts::Builder::zone) control which nodes become voters.
//!
//! # Limits
//!
//! A key can have up to 1 KiB, a value up to 1 MiB, and the whole map up to 8 MiB. Leases have another 7 MiB,
//! and a state machine has its own limit, [`Machine::MAX_BYTES`].
//!
//! Calls are retried until they time out while 1 024 map writes or 8 MiB are uncommitted, while 192 calls are
//! being forwarded to another node, or while 8 MiB of commands are queued on the caller's node or on the
//! leader. Lease operations are exempt. A backup that is uploaded for a restore can have twice
//! [`Machine::MAX_BYTES`], plus 64 MiB.
//!
//! # Timing
//!
//! - A follower starts an election after 1 to 2 s without a leader, or 2 to 4 s with `Profile::Wan`.
//! - A spare takes over the vote of a voter that has been missing from the view for 1 s. The leader removes a
//!   spare or a surplus voter that has been missing for 10 s.
//! - Two spares that have run beside a single voter for 10 s become voters, even with `expect(1)`.
//! - A voter reports its progress every 500 ms, which reveals an old copy of its disk.
//! - With surplus nodes, the first start waits until the set of nodes has been stable for 2 s.
//! - `can_serve()` stops waiting for the store once a starting node has known of no leader for 3 s.
//! - Each node logs a warning once the store has been less available than intended for 30 s.
//! - A stopping voter has 5 s to transfer its vote. It stays for other stopping nodes for 22 s from its own
//!   signal, or for as long as their drain timeout and grace periods need.
//! - A recovery waits 10 s for an election before the store counts as having no quorum.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod api;
mod client;
mod compat;
mod cron;
mod disk_machine;
mod error;
#[cfg(test)]
mod from_seeds;
mod id;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "sim")]
#[cfg_attr(docsrs, doc(cfg(feature = "sim")))]
pub mod kit;
mod lease;
mod lease_state;
mod machine;
mod raft;
mod remote;
mod rules;
mod schedule;
mod server;
mod status;
mod storage;
mod support;
mod triage;
mod waiters;

pub use api::handle::{Put, StoreHandle};
pub use api::lease::Lease;
pub use api::lease_builder::LeaseBuilder;
pub use api::node::Store;
pub use api::schedule::Schedule;
pub use api::timers::Timers;
pub use cron::schedule::{Due, ScheduleError};
pub use disk_machine::DiskMachine;
pub use disk_machine::on_disk::OnDisk;
pub use disk_machine::snapshot::Snapshot;
pub use error::StoreError;
pub use lease_state::jobs::Missed;
pub use lease_state::runs::{CurrentRun, RunOutcome, RunRecord, Runs};
#[doc(hidden)]
pub use machine::Never;
pub use machine::check::Check;
pub use machine::timers::TimerError;
pub use machine::{At, Machine};
pub use remote::RemoteStore;
pub use status::leader::Leader;
#[doc(hidden)]
pub use status::leases_of;
pub use status::{Availability, LeaseInfo, Leases, ReplicaStatus, Status, leases, status};
pub use storage::map::Versioned;
pub use support::attempt::retry::Retry;
pub use support::remote::{Change as RemoteChange, RemoteChanges};
pub use support::stamp::Stamp;
pub use waiters::watchers::Change;
