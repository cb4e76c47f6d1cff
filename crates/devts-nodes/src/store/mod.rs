//! A job that runs on exactly one node, and a small map that a majority of the nodes agrees on.
//!
//! ```
//! use devts_nodes::store::{Store, StoreError, StoreHandle};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! # let directory = std::env::temp_dir().join(format!("devts-store-{}", std::process::id()));
//! let node = devts::join((), Store::open(&directory)?).expect(1).await?;         // most often 3 nodes
//! let store = StoreHandle::from(node.clone());
//!
//! let version = store.put("limits/api", "100").await?;                            // a majority of the disks has it
//! store.put("limits/api", "200").if_version(version).await?;
//! let late = store.put("limits/api", "300").if_version(version).await;
//! assert!(matches!(late, Err(StoreError::Changed { .. })));
//! assert_eq!(store.get("limits/api").await?.expect("it was put").value, "200");
//! # node.stop().await?;
//! # std::fs::remove_dir_all(directory)?;
//! # Ok(()) }) }
//! ```
//!
//! In the repository the page `docs/one-owner.md` has leases, and `docs/store.md` states of your own, upgrades and limits.

mod api;
mod client;
mod cron;
mod error;
mod error_code;
#[cfg(test)]
mod from_seeds;
mod lease;
mod lease_state;
mod machine;
mod raft;
mod remote;
mod schedule;
mod server;
mod status;
mod storage;
mod waiters;

pub use api::handle::{Put, StoreHandle};
pub use api::lease::Lease;
pub use api::lease_builder::LeaseBuilder;
pub use api::node::Store;
pub use api::schedule::Schedule;
pub use cron::times::{Due, ScheduleError};
pub use error::StoreError;
pub use lease_state::jobs::Missed;
pub use lease_state::runs::{CurrentRun, RunOutcome, RunRecord, Runs};
#[doc(hidden)]
pub use machine::Never;
pub use machine::check::Check;
pub use machine::{At, Machine};
pub use remote::RemoteStore;
#[doc(hidden)]
pub use status::leases_of;
#[cfg(feature = "page")]
pub(crate) use status::status_within;
pub use status::{LeaseInfo, Leases, Status, leases, status};
pub use storage::map::Versioned;
pub use waiters::watchers::Change;
