//! Ready-made nodes for [`devts`]: sessions, rate limits, presence, topics, streams, job queues, leases and
//! replicated maps that run inside your own service.
//!
//! They run on tokio, on smol and in the simulator.
//!
//! # A web service
//!
//! [`Services`] starts everything that the instances of a web service typically share:
//!
//! ```
//! use devts_nodes::Services;
//! use std::time::Duration;
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let process = devts::Process::temporary()?; // in production, `Process::from_env()`
//! let services = Services::start(&process).await?;
//!
//! let mails = services.queue::<String>("mail");
//! mails.workers(4, async |to| println!("sending to {to}"));
//! if services.rate_limiter("signup", 5, Duration::from_secs(60)).check("ada").await?.is_allowed() {
//!     mails.push("ada@example.com".into()).await?;
//! }
//! # process.stop().await }) }
//! ```
//!
//! Each service can also be used alone, by joining only its node:
//!
//! | service | node | handle |
//! |---|---|---|
//! | `sessions` | [`Kv`] | `sessions::SessionStore` |
//! | [rate limits](rate_limit), [`presence`], [`topics`] | [`Hub`] | [`HubHandle`] |
//! | [job queues](queue) | [`store::Store`] with [`queue::Queues`] | [`queue::QueuesHandle`] |
//! | [`streams`], which `Services` does not start | [`store::Store`] with [`streams::History`] | [`streams::Streams`] |
//! | leases and cron schedules | any [`store::Store`] | [`store::StoreHandle`] |
//!
//! The [`backup`] module saves and restores all of them.
//!
//! # Two kinds of map
//!
//! | | [`Kv`] | [`store::Store`] |
//! |---|---|---|
//! | use it for | sessions, caches, feature flags | configuration, leader election, cron jobs, counters |
//! | replication | last-writer-wins CRDT with tombstones | Raft |
//! | consistency | eventual; reads and writes are local | linearizable |
//! | during a partition | every node accepts writes | only a quorum makes progress |
//! | storage | in memory, optionally on disk | always on disk |
//! | size | 256 MiB by default, [configurable](KvConfig::limits) | 8 MiB, and up to 2 GiB in a [state machine](store::Machine) |
//! | API | [`KvHandle`] | [`store::StoreHandle`] |
//!
//! # A replicated map
//!
//! Two nodes form a cluster. One writes a key, and the other sees the change:
//!
//! ```
//! use devts::Process;
//! use devts_nodes::{FeedItem, Kv, KvHandle};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let first = Process::new(()).join(Kv::default()).await?;
//! let second = Process::new(first.address()).join(Kv::default()).must_join().await?;
//! let writer = KvHandle::from(first.clone());
//! let reader = KvHandle::from(second.clone());
//!
//! let (_, mut changes) = reader.watch("drinks/").await?;
//! writer.put("drinks/hot", "tea").await?;
//! if let Some(FeedItem::Item(change)) = changes.next().await {
//!     assert_eq!(change.key, "drinks/hot");
//! }
//! # second.stop().await?; Ok(first.stop().await?) }) }
//! ```
//!
//! # A job that runs on one instance
//!
//! Three instances run this code, and the job runs on the one that holds the lease. If that instance fails,
//! another one takes over.
//!
//! ```no_run
//! use devts_nodes::store::{Store, StoreHandle};
//!
//! # async fn example() -> devts::Result {
//! let process = devts::Process::from_env()?;
//! let store = StoreHandle::from(process.join(Store::on(process.disk("jobs")?)).await?);
//! store.lease("report").schedule("0 3 * * *", "Europe/Berlin")?.spawn(async |_lease, due| {
//!     println!("writing the report for {due:.10}");
//!     Ok(())
//! });
//! process.run_until(std::future::pending::<()>()).await
//! # }
//! ```
//!
//! The [`store`] module describes leases, schedules and state machines. Nodes that hold no replica can use
//! either map through [`RemoteKv`] and [`store::RemoteStore`].
//!
//! # Where to start
//!
//! | To | Start with | Related types |
//! |---|---|---|
//! | run all services of a web application | [`Services`] | [`ServicesBuilder`] |
//! | read and write the map | [`KvHandle`] | [`Writing`], [`WritingIf`], [`KvError`], [`WriteError`] |
//! | follow its changes and lost writes | [`KvHandle::watch`], [`KvHandle::notices`] | [`Change`], [`Notice`], [`Overwrote`], [`Refusal`] |
//! | configure it | [`Kv`], [`KvConfig`] | [`Limits`], [`Quota`], [`EvictionClass`], [`QuotaUsage`] |
//! | use it from a script | [`RemoteKv`] | [`RemoteChanges`] |
//! | inspect its data structure, or use that without a node | [`KvMap`] | [`Entry`], [`Version`], [`CausalContext`], [`Write`], [`Applied`], [`Snapshot`] |
//! | run only rate limits, presence and topics | [`Hub`], [`HubHandle`] | [`HubError`] |
//!
//! The *manual* covers deployment and operation. It is not part of the packages: you find it in the directory
//! `docs` of the source repository.
//!
//! # Feature flags
//!
//! - `axum`: enables `tower`, reads client addresses from axum's `ConnectInfo`, and makes
//!   `rate_limit::ClientAddress` an extractor. It also serves streams as server-sent events. It needs tokio.
//! - `page`: adds the `page` module, a live web page about the cluster that can be mounted in an axum
//!   application.
//! - `sessions`: adds the `sessions` module, a session store for `tower-sessions`, and `Services::sessions`.
//! - `tower`: adds `rate_limit::RateLimitLayer`, which limits HTTP requests on any runtime.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod backup;
mod creation;
mod format;
mod hub;
mod hub_handle;
mod kv;
mod limits;
#[cfg(feature = "page")]
#[cfg_attr(docsrs, doc(cfg(feature = "page")))]
pub mod page;
#[cfg(feature = "tower")]
mod peer_address;
pub mod presence;
pub mod queue;
pub mod rate_limit;
mod services;
mod session_policy;
#[cfg(feature = "sessions")]
#[cfg_attr(docsrs, doc(cfg(feature = "sessions")))]
pub mod sessions;
pub mod streams;
pub mod topics;

pub use devts::{Feed, FeedItem};
#[doc(inline)]
pub use devts_store as store;
pub use devts_store::{RemoteChanges, Stamp};
pub use format::redact::redact_key;
pub use hub::error::HubError;
pub use hub::node::Hub;
pub use hub_handle::HubHandle;
pub use kv::config::KvConfig;
pub use kv::context::CausalContext;
pub use kv::entry::Entry;
pub use kv::error::KvError;
pub use kv::event::Written;
pub use kv::handle::KvHandle;
pub use kv::map::quota::{EvictionClass, Quota, QuotaUsage};
pub use kv::map::{Applied, Change, KvMap, Overwrote, Snapshot, Write};
pub use kv::node::{Kv, KvInfo};
pub use kv::notice::{Notice, Refusal};
pub use kv::remote::RemoteKv;
pub use kv::version::Version;
pub use kv::writing::{Writing, WritingIf};
pub use limits::{KEY_MAX, Limits, VALUE_MAX, WriteError};
pub use services::{Services, ServicesBuilder};

/// What the `devts` command needs beyond the public API. These items may change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::queue::machine::command::{Command, Reply};

    pub mod creation {
        pub use crate::creation::*;
    }
}
