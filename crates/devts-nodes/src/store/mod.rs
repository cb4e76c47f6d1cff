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
//!
//! | file | job |
//! |---|---|
//! | `handle` | what users call |
//! | `contest`, `lease` | a node competes for a lease, and has it |
//! | `schedule` | the work of a lease at the times of a cron expression |
//! | `holding`, `grant` | what the node knows about that lease, and what the map does |
//! | `node`, `disk`, `stop` | the node: its messages and its callers, its journal, and its clean stop |
//! | `perform` | what follows once something is stored |
//! | `pace` | what goes on while the disk is slow |
//! | `writers`, `watchers` | the callers that wait for a majority, and those that follow changes |
//! | `election` | when a node asks for votes |
//! | `members`, `voters` | who is there, the first voters, and later changes |
//! | `handover` | a stopping node leaves a quorum behind |
//! | `compare` | nodes whose maps differ |
//! | `convert` | the types of the Raft core, and those of files and messages |
//! | `replica` | the log and the map, without I/O: a Raft core with the writes of its entries |
//! | `record`, `message`, `state`, `encoded` | what is stored and sent |
//! | `snapshot` | a follower that lacks entries gets the map |
//! | `backup` | a file with the map, and a new store that begins with it |
//! | `machine` | a state of the user's own beside the map, its callers, and its check in the simulator |
//! | `status`, `remote` | what other nodes see of it |
//! | `error`, `error_code` | why a call failed, and how other nodes learn that |
//!
//! # A write
//!
//! `handle` finds the leader, whose `node` adds the write to the log. `disk` stores it, and only then is it sent. The others store it and answer. Once a
//! majority has it, `replica` applies it and `writers` answers the caller. The disk gets the map itself only with a checkpoint.

mod backup;
mod compare;
mod contest;
mod convert;
mod disk;
mod election;
mod encoded;
mod error;
mod error_code;
#[cfg(test)]
mod from_seeds;
mod grant;
mod handle;
mod handover;
mod holding;
mod lease;
mod machine;
mod members;
mod message;
mod node;
mod pace;
mod perform;
#[cfg(test)]
mod random;
mod record;
mod remote;
mod replica;
mod schedule;
mod snapshot;
mod state;
mod status;
mod stop;
mod voters;
mod watchers;
mod writers;

pub use contest::LeaseBuilder;
pub use error::StoreError;
pub use handle::{Put, StoreHandle};
pub use lease::Lease;
#[doc(hidden)]
pub use machine::Never;
pub use machine::{At, Check, Machine};
pub use node::{Change, Store};
pub use remote::RemoteStore;
pub use schedule::{CurrentRun, Due, Missed, RunOutcome, RunRecord, Runs, Schedule, ScheduleError};
pub use state::Versioned;
#[doc(hidden)]
pub use status::leases_of;
#[cfg(feature = "page")]
pub(crate) use status::status_within;
pub use status::{LeaseInfo, Leases, Status, leases, status};
