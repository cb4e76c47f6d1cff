//! A linearizable store replicated with Raft: a small map, leases, cron schedules and your own state machine.
//!
//! Start a [`Store`] node in each instance of your service, and use it through a [`StoreHandle`]:
//!
//! ```
//! use devts_nodes::store::{Store, StoreError, StoreHandle};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! # let directory = std::env::temp_dir().join(format!("devts-store-{}", std::process::id()));
//! // A production store usually has three nodes.
//! let node = devts::join((), Store::open(&directory)?).expect(1).await?;
//! let store = StoreHandle::from(node.clone());
//!
//! let version = store.put("limits/api", "100").await?; // durable on a quorum
//! store.put("limits/api", "200").if_version(version).await?;
//! let stale = store.put("limits/api", "300").if_version(version).await;
//! assert!(matches!(stale, Err(StoreError::Changed { .. })));
//! assert_eq!(store.get("limits/api").await?.expect("the key was written").value, "200");
//! # node.stop().await?;
//! # std::fs::remove_dir_all(directory)?;
//! # Ok(()) }) }
//! ```
//!
//! | to | use |
//! |---|---|
//! | read, write and compare-and-swap keys | [`StoreHandle::get`], [`StoreHandle::put`], [`Put::if_version`] |
//! | run a task on one node at a time | [`StoreHandle::lease`], [`LeaseBuilder::spawn`] |
//! | run a cron job on one node | [`LeaseBuilder::schedule`] |
//! | replicate your own state | [`Machine`], [`StoreHandle::apply`] |
//! | apply a command at a later time | [`At::timers`] |
//! | use the map from a node of another kind | [`RemoteStore`] |
//! | inspect the cluster | [`status()`], [`leases()`] |
//!
//! # Availability
//!
//! Pass the number of voters to [`expect`](devts::Builder::expect). The first start needs at least that many
//! nodes. After that, the store makes progress as long as a quorum (more than half) of the voters can reach
//! each other. Calls retry through leader elections, and fail after 10 s. [`StoreError`] says whether a
//! failed write may have been applied.
//!
//! # Limits
//!
//! A key can have up to 1 KiB, a value up to 1 MiB, and the whole map up to 8 MiB. Leases have another 7 MiB,
//! and a state machine has its own limit, [`Machine::MAX_BYTES`].

mod api;
mod client;
mod cron;
pub(crate) mod error;
#[cfg(test)]
mod from_seeds;
mod id;
mod lease;
pub(crate) mod lease_state;
mod machine;
mod raft;
mod remote;
mod schedule;
mod server;
mod status;
pub(crate) mod storage;
mod waiters;

pub use api::handle::{Put, StoreHandle};
pub use api::lease::Lease;
pub use api::lease_builder::LeaseBuilder;
pub use api::node::Store;
pub use api::schedule::Schedule;
pub use api::timers::Timers;
pub use cron::schedule::{Due, ScheduleError};
pub use error::StoreError;
pub use lease_state::jobs::Missed;
pub use lease_state::runs::{CurrentRun, RunOutcome, RunRecord, Runs};
#[doc(hidden)]
pub use machine::Never;
pub use machine::check::Check;
pub use machine::timers::TimerError;
pub use machine::{At, Machine};
pub use remote::RemoteStore;
pub(crate) use server::restore::replace::{Condition, Replace, Upload};
pub(crate) use server::restore::survey::{Survey, SurveyRequest};
#[doc(hidden)]
pub use status::leases_of;
#[cfg(feature = "page")]
pub(crate) use status::status_within;
pub use status::{Availability, LeaseInfo, Leases, Status, leases, status};
pub(crate) use storage::archive::{Archive, KV, Section};
pub use storage::map::Versioned;
pub use waiters::watchers::Change;
