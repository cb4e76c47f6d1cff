//! A distributed event system: processes form a cluster and exchange typed events, without a broker.
//!
//! You write a *node*: a struct with handlers for the events that it cares about. devts takes care of
//! membership, failure detection, ordered delivery, backpressure, and transferring state to nodes that join
//! later. The same node runs on tokio, on smol, and in a deterministic simulator.
//!
//! **To build a replicated data store on Raft, start with [`devts-store`](https://docs.rs/devts-store).** You
//! write its state machine, in memory or in a storage engine, and it runs as a node of this crate. For
//! ready-made sessions, rate limits, job queues and a replicated map, see
//! [`devts-nodes`](https://docs.rs/devts-nodes).
//!
//! # Example
//!
//! Each instance of this program adds 1 to a replicated counter. The [`Process`] takes its addresses, its key
//! and its data directory from [environment variables](Process::from_env), and runs alone if there are none.
//!
//! ```no_run
//! use devts::{Event, Node, Process, Result};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize, Event)]
//! #[event("counter.add")]
//! struct Add(i64);
//!
//! #[derive(Default)]
//! struct Counter {
//!     total: i64,
//! }
//!
//! #[devts::node("counter")]
//! impl Node for Counter {
//!     #[on]
//!     fn add(&mut self, Add(amount): Add) {
//!         self.total += amount;
//!         println!("the total is {}", self.total);
//!     }
//!
//!     // A node that joins later restores a snapshot from an existing member.
//!     #[snapshot]
//!     fn snapshot(&self) -> i64 {
//!         self.total
//!     }
//!
//!     #[restore]
//!     fn restore(&mut self, total: i64) {
//!         self.total = total;
//!     }
//! }
//!
//! fn main() -> Result {
//!     devts::block_on(async {
//!         let process = Process::from_env()?;
//!         let counter = process.join(Counter::default()).await?;
//!         counter.emit(Add(1)).include_self().await?;
//!         process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
//!     })
//! }
//! ```
//!
//! A test can run several instances in one program, each with a `Process` of its own:
//!
//! ```
//! # use devts::{Event, Node, Process, Result};
//! # #[derive(serde::Serialize, serde::Deserialize, Event)]
//! # #[event("counter.add")]
//! # struct Add(i64);
//! # #[derive(Default)]
//! # struct Counter { total: i64 }
//! # #[devts::node("counter")]
//! # impl Node for Counter {
//! #     #[on] fn add(&mut self, Add(amount): Add) { self.total += amount; }
//! #     #[snapshot] fn snapshot(&self) -> i64 { self.total }
//! #     #[restore] fn restore(&mut self, total: i64) { self.total = total; }
//! # }
//! # fn main() -> Result { devts::block_on(async {
//! // Without seed addresses, a node starts a new cluster.
//! let first = Process::new(()).join(Counter::default()).await?;
//! first.emit(Add(7)).include_self().await?;
//! assert_eq!(first.with(|counter, _| counter.total).await?, 7);
//!
//! // The second node joins through the first, and receives its state.
//! let second = Process::new(first.address()).join(Counter::default()).await?;
//! assert_eq!(second.with(|counter, _| counter.total).await?, 7);
//! # second.stop().await?; Ok(first.stop().await?) }) }
//! ```
//!
//! # Where to start
//!
//! | To | Use |
//! |---|---|
//! | define an event | [`#[derive(Event)]`](macro@Event) |
//! | define a node and its handlers | [`#[devts::node]`](macro@node), [`Node`], [`Context`] |
//! | start nodes and join a cluster, configured by the environment | [`Process`], [`Builder`] |
//! | embed devts in a library, configured in code | [`Process::new`] |
//! | run across several hosts | [`Process::from_env`], [`security`] |
//! | send events and list members | [`Cluster`] |
//! | read or change the node's state from a task | [`NodeHandle::with`] |
//! | subscribe to events from a task | [`Cluster::follow`] |
//! | keep the state across restarts | [`Builder::data`], [`Process::path`] |
//! | shut down gracefully | [`Process::run_until`] |
//! | report readiness to a load balancer | [`Process::can_serve`] |
//! | test under crashes and partitions | the module `sim`, with the feature of that name |
//! | share state that each member owns, or broadcast to subscribers | [`parts`] |
//! | write a reusable node | [`toolkit`], [`data`] |
//!
//! The *manual* has a tutorial, and covers deployment and operation. It is not part of the packages: you find
//! it in the directory `docs` of the source repository.
//!
//! # Delivery guarantees
//!
//! | Method | Receivers | Guarantee |
//! |---|---|---|
//! | [`Cluster::emit`] | all other nodes | Exactly once, in order per emitter. Lost events are reported as a [`Gap`](handlers::Gap). |
//! | [`Cluster::send`] | one node | At most once, in order. A failed delivery is reported. |
//! | [`Cluster::request`] | one node | The handler runs at most once. The caller gets a reply or an error within the timeout. |
//! | [`Cluster::open`] | one node | A bidirectional, ordered channel with flow control. |
//!
//! `Ok` from `emit` or `send` means that the event was accepted and will not be dropped silently, not that it
//! has been handled. An event is lost if its emitter crashes before sending it, unless it was persisted with
//! [`Builder::data`]. Events from different emitters are not ordered relative to each other. All queues are
//! bounded. Members are trusted: devts does not tolerate Byzantine faults.
//!
//! # Turns
//!
//! A *turn* is one uninterrupted execution of a handler, a hook, or a closure passed to [`NodeHandle::with`].
//! A node runs one turn at a time, so a turn has exclusive access to the node's state.
//!
//! * While a turn awaits something, no other turn runs. Use [`Context::then`] or [`Context::spawn`] to wait
//!   for other nodes. [`Context::emit`] and [`Context::send`] never wait.
//! * A turn must not block its thread, because that can delay the node's heartbeats, and other members
//!   suspect a node after 2 s of silence. Use [`Context::unblock`] for file I/O and long computations.
//!   `snapshot`, `restore` and `merge` are synchronous, so keep them short.
//! * An event's `Serialize` implementation runs under a lock, so it must not emit events.
//!
//! # Cancel safety
//!
//! This table shows what happens if a future is dropped before it completes, for example in `select!`.
//!
//! | Future | Effect of dropping it |
//! |---|---|
//! | `emit`, `send`, `open`, `Channel::send` | Nothing is sent, and the event is dropped. To keep it, `pin!` the future and select on `&mut future`. With `Builder::data`, an `emit` may already have taken effect. |
//! | `request`, `send(..).delivered()` | The handler may still run. |
//! | `with`, `call` | The closure does not run, unless its turn has started, in which case it runs to completion. |
//! | `Context::unblock` | The closure still runs if the future has been polled. Its result is discarded. |
//! | `stop` | The node still stops if the future has been polled. Wait for it with `stopped`. |
//! | `run_until` | The nodes keep running, unless they are already stopping. |
//! | `join` | The node stops, and releases its port unless other nodes of its process use it. |
//! | all others, such as `Feed::next` and `Channel::recv` | Nothing is lost. |
//!
//! # Runtimes
//!
//! By default, a node runs on the tokio runtime in which [`Process::join`] is awaited, such as that of
//! `#[tokio::main]` or [`block_on`]. Outside of a tokio runtime, it runs on smol if the `smol` feature is
//! enabled; otherwise `join` fails. [`Process::with_runtime`] selects a runtime explicitly. Nodes on
//! different runtimes can be members of the same cluster.
//!
//! # Feature flags
//!
//! | Feature | Enables |
//! |---|---|
//! | `tokio` (default) | The tokio runtime. |
//! | `tls` (default) | Encrypted and authenticated links. See [`security`]. |
//! | `smol` | The smol runtime. |
//! | `sim` | The `sim` module, which tests nodes in simulated clusters with crashes and partitions. |
//! | `cbor` | An encoding that lets schemas evolve without new versions. See [`codecs`]. |
//! | `metrics` | Export of each node's counters and gauges through the `metrics` crate. |
//! | `tracing` | Spans for handlers and requests, and distributed traces. See [`traces`]. |
//!
//! # Log targets
//!
//! | Target | Topics |
//! |---|---|
//! | `devts` | Starting, readiness, stopping, addresses and disks |
//! | `devts::membership` | Instances that join, leave or fail, with the causes. Single nodes appear at the `debug` level |
//! | `devts::cluster` | The cluster record, and nodes that wait for their data |
//! | `devts::transport` | Keys, certificates and connections |
//! | `devts::node` | State transfer, slow handlers, gaps, and messages that could not be delivered or handled |
//! | `devts::bounds` | Limits that are 80 % full |
//! | `devts::sessions`, `devts::kv` | Sessions, and the map |
//! | `devts::hub` | Rate limits |
//! | `devts::parts`, `devts_nodes::presence` | Topics and presence, and the member-owned state of your own nodes |
//! | `devts::store` | Stores, leases and schedules |
//! | `devts_nodes::queue`, `devts_nodes::streams` | Jobs, and streams |
//! | `devts_nodes::backup` | Nodes that a backup omits, or contains only in part |
//! | `devts_nodes::page` | The address of the live page with its generated token, after a refused visit |

#![cfg_attr(docsrs, feature(doc_cfg))]

mod api;
mod config;
pub mod data;
mod diagnostics;
mod dispatch;
mod driver;
mod error;
mod event_set;
mod health;
mod members;
mod message;
mod node_core;
pub mod parts;
pub mod process;
mod queues;
mod runtimes;
mod secure;
#[cfg(feature = "sim")]
#[allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "simulations are run from outside, in real time"
)]
pub mod sim;
mod start;
mod sync;
pub mod testing;
mod text;
pub mod toolkit;
pub mod traces;
mod unread;

pub use api::channel::Channel;
pub use api::cluster::Cluster;
pub use api::context::Context;
pub use api::feed::Feed;
pub use api::handle::NodeHandle;
pub use api::macros::{Event, node, on};
pub use api::node::Node;
pub use config::Config;
pub use devts_proto::NodeId;
#[doc(hidden)]
pub use diagnostics::remote;
pub use diagnostics::{stats, why};
pub use error::{Error, Result};
pub use members::member::Member;
pub use message::bytes::Bytes;
pub use message::event::Event;
pub use process::Process;
pub use runtimes::{block_on, ctrl_c};
pub use start::builder::{Builder, join};
pub use sync::feed::FeedItem;

#[doc(inline)]
pub use devts_rt as rt;
#[cfg(feature = "smol")]
pub use devts_smol::Smol;
#[cfg(feature = "tokio")]
pub use devts_tokio::Tokio;

// The modules below only group re-exports. Their names avoid those of popular crates, such as `futures` and
// `config`, because `use devts::*` would make paths into those crates ambiguous.

/// Encodings of events and state, and support for schema evolution.
///
/// Events use the compact postcard format by default, in which any change to the fields requires a new
/// version. With the `cbor` feature, events and state can use CBOR instead, which allows fields to be added
/// and removed. See [`Event`](trait@Event#schema-changes).
///
/// # Types that do not round-trip
///
/// Even with CBOR, devts rejects these values:
///
/// - `Some(None)`
/// - An `i128` inside `flatten`, `untagged` or `tag`
/// - A value that omits a field which has no `#[serde(default)]`
///
/// A state that could not be restored is never written to disk. The node logs the reason and keeps the events
/// in its journal instead.
///
/// Channel messages and `info` values are not checked. If they omit a field during serialization, make sure
/// that the field's default equals the omitted value.
pub mod codecs {
    #[cfg(feature = "cbor")]
    pub use crate::message::cbor::Cbor;
    pub use crate::message::event::Older;
    pub use crate::message::named::Named;
    pub use devts_codec::encode::Codec;
}

/// The error types of individual operations.
///
/// They all convert to [`Error`] with `?`, so you only need them to handle specific failures. The errors of
/// `join`, `emit`, `send`, `request` and channels have an `is_retryable` method.
pub mod errors {
    pub use crate::api::channel::ChannelError;
    pub use crate::api::emit::{EmitError, Unsent};
    pub use crate::api::everywhere::error::{EverywhereError, Unconfirmed, UnconfirmedReason};
    pub use crate::api::handle::{StopError, TurnError};
    pub use crate::api::request::RequestError;
    pub use crate::api::send::SendError;
    pub use crate::api::timeout::TimedOut;
    pub use crate::config::{ConfigError, NotLoopback};
    pub use crate::members::info::InfoError;
    pub use crate::node_core::join_error::{JoinError, TableError};
    pub use crate::runtimes::NoRuntime;
    pub use devts_codec::encode::{CodecError, DecodeError};
    pub use devts_proto::engine::{Refusal, Undeliverable};
}

/// Types used by handlers and hooks.
///
/// [`Reply`](handlers::Reply) and [`Deferred`](handlers::Deferred) let a handler respond after it has
/// returned. [`Gap`](handlers::Gap) and [`Rejected`](handlers::Rejected) are passed to the hooks of [`Node`].
/// The remaining items are only needed to implement `Node` without the [`node`](macro@node) macro.
pub mod handlers {
    pub use crate::api::events::Events;
    pub use crate::api::node::{Answer, Handler, IntoReply};
    pub use crate::api::reply::{Deferred, Reply};
    pub use crate::event_set::Gap;
    pub use crate::message::rejected::Rejected;
}

/// Views of the cluster's members, and notifications of membership changes.
///
/// [`Cluster::view`] returns the current members. To react to changes, implement the [`Node::peer`] hook, or
/// subscribe from a task with [`Cluster::membership`].
pub mod membership {
    pub use crate::members::member::{Incompatible, PeerEvent};
    pub use crate::members::views::{Membership, MembershipEvent, View};
    pub use devts_proto::Life;
    pub use devts_proto::claim::GUEST;
}

/// Futures and handles returned by the methods of [`Cluster`] and [`Context`].
///
/// You rarely need to name these types. Some of the futures have options, such as
/// [`Emit::include_self`](operations::Emit::include_self) and [`Request::timeout`](operations::Request::timeout).
pub mod operations {
    pub use crate::api::channel::{ByteStream, Open};
    pub use crate::api::emit::Emit;
    pub use crate::api::everywhere::confirmation::Confirmation;
    pub use crate::api::everywhere::future::Everywhere;
    pub use crate::api::request::Request;
    pub use crate::api::send::{Delivered, SendEvent};
    pub use crate::api::shutdown::StopGuard;
    pub use crate::api::task::Task;
}

/// Encryption and authentication of the links between nodes.
///
/// To listen on a non-loopback address, a node needs one of the following. [`Process::from_env`] reads the
/// first two from environment variables, and [`Builder::security`] accepts all three:
///
/// * a `Keyring`, with a secret key that all nodes share;
/// * `Certificates`, with a separate certificate for each node;
/// * [`NoSecurity`](security::NoSecurity), on a network that is secured by other means.
///
/// The first two use TLS 1.3 and require the `tls` feature. [`Builder::admit`] can further restrict which
/// nodes may connect.
///
/// The key exchange is either the post-quantum hybrid of X25519 and ML-KEM-768, or plain X25519. With a
/// shared key, both ends derive an Ed25519 key pair from it using HKDF-SHA256, sign the handshake with the
/// private key, and present the public key as a raw public key (RFC 7250). If you disable the `tls` feature,
/// only plaintext connections are available.
pub mod security {
    pub use crate::config::NoSecurity;
    pub use crate::secure::Protection;
    #[cfg(feature = "tls")]
    pub use crate::secure::{CertificateError, Certificates, KeyError, Keyring};
    pub use crate::start::admission::Peer;
}

/// Configuration types for the options of [`Builder`] and [`Config`].
pub mod settings {
    pub use crate::config::{EngineConfig, OnMinority, OnPanic, Profile};
    pub use crate::start::seeds::ToSeeds;
}

/// Support for the code that the macros generate, and for `devts-store` and `devts-nodes`. Not part of the
/// public API. Exact version requirements on `devts-codec` and `devts-store` keep both crates at the version
/// of this one.
#[doc(hidden)]
pub mod __private {
    pub use crate::api::precompiled::{AnyContext, Precompiled, UntypedContext};
    pub use crate::api::returned::{Fallible, Other, Returned};
    pub use crate::api::setting::Setting;
    pub use crate::api::task::is_cancelled;
    pub use crate::data::record_file::RecordFile;
    pub use crate::diagnostics::stats::histogram::Histogram;
    pub use crate::error::UnusableState;
    pub use crate::message::backup;
    pub use crate::process::settings::DEFAULT_PORT;
    pub use crate::queues::overload::{Overload, Waiting};
    pub use crate::start::by_name::handle_by_name;
    pub use crate::start::single::wait_for_unlisted_peers;
    pub use crate::sync::erased::ErasedFuture;
    pub use crate::sync::scope::Scope;
    pub use crate::sync::yield_once;
    pub use crate::text::date::format_utc;
    pub use crate::toolkit::disk::extend_join;
    pub use crate::toolkit::feed::{are_subscriptions_closed, buffered_weight, clear_buffer};
    pub use crate::toolkit::journal_time::record_time;
    pub use crate::toolkit::journal_time::replayed_time;
    pub use crate::toolkit::journal_time::request_checkpoint;
    pub use crate::toolkit::logging::format_file_size;
    pub use crate::toolkit::logging::format_size;
    pub use crate::toolkit::requests::is_leaving;
    pub use crate::toolkit::schema::schema_of;
    pub use crate::toolkit::seeds::InvalidSeed;
    pub use crate::toolkit::seeds::validate_seeds;
    pub use crate::toolkit::turns::check_can_wait;
    pub use crate::toolkit::turns::post_turn;
    pub use crate::toolkit::turns::{
        as_part_of_turn, as_turn, extend_stop, fsync, name_turn, yield_to_runtime,
    };
    pub use devts_codec::encode::read_cbor_seed;
    pub use devts_codec::encode::write_cbor;
    pub use devts_proto::wire::RequiredCredential;
    pub use serde::{Serialize, de::DeserializeOwned};

    /// The cluster record, for stores, backups and the `devts` command.
    pub mod founding {
        pub use crate::api::founding::*;
        pub use crate::message::record::Holding;
        pub use crate::text::shell::quote;
        pub use devts_proto::cluster_record::{ClusterId, ClusterRecord, IdState, KindState};
    }

    pub mod health {
        pub use crate::api::readiness::{
            announced_state, has_stepped_aside, is_cut_off, only_reports, until_unready, why_unfit,
        };
        pub use crate::api::reply::reply_has_applied;
        pub use crate::health::{
            FAILS_AFTER, HANGS_AFTER, HARMLESS_LAG, Health, MAX_LAG, Pauses, STALLS_AFTER, State, Stopwatch,
            Symptoms, UNWELL_AFTER,
        };
    }

    /// Compares two strings in a const context.
    pub const fn is_same(left: &str, right: &str) -> bool {
        let left = left.as_bytes();
        let right = right.as_bytes();
        let mut at = 0;
        while at < left.len() && at < right.len() && left[at] == right[at] {
            at += 1;
        }
        at == left.len() && at == right.len()
    }
}
