//! A distributed event system: nodes form a cluster and send each other typed events.
//!
//! Implement [`Node`] once. It runs on tokio, on smol and in a simulator. Nodes on tokio and on smol can share a
//! cluster.
//!
//! ```
//! use devts::{Context, Event, Node, Result};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Debug, Serialize, Deserialize, Event)]
//! #[event("register.replicate")]
//! pub struct Replicate {
//!     pub value: i64,
//! }
//!
//! #[derive(Default)]
//! pub struct Register {
//!     value: i64,
//! }
//!
//! #[devts::node("register")]
//! impl Node for Register {
//!     #[on]
//!     fn replicate(&mut self, event: Replicate) {
//!         self.value = event.value;
//!     }
//!     #[snapshot]
//!     fn snapshot(&self) -> i64 {
//!         self.value
//!     }
//!     #[restore]
//!     fn restore(&mut self, value: i64) {
//!         self.value = value;
//!     }
//! }
//!
//! fn main() -> Result {
//!     devts::block_on(async {
//!         let node = devts::join((), Register::default()).await?;
//!         node.with(|register, cx| {
//!             cx.emit(Replicate { value: 7 })?;
//!             register.value = 7;
//!             devts::Result::Ok(())
//!         })
//!         .await??;
//!         let late = devts::join(node.address(), Register::default()).await?;
//!         assert_eq!(late.with(|register, _| register.value).await?, 7);
//!         late.stop().await?;
//!         Ok(node.stop().await?)
//!     })
//! }
//! ```
//!
//! # The verbs
//!
//! | verb | receivers | promise |
//! |---|---|---|
//! | [`Cluster::emit`] | every other node | exactly once, in the order of its emitter; lost events are reported as a [`Gap`] |
//! | [`Cluster::send`] | one node | at most once, in order; a failed delivery is reported |
//! | [`Cluster::request`] | one node | the handler runs at most once; a reply or a typed error within the timeout |
//! | [`Cluster::open`] | one node | a two-way channel, in order, with flow control |
//!
//! `Ok` means that the event was accepted and will not be dropped silently. All queues are bounded. Every wait ends
//! or can be cancelled by dropping its future.
//!
//! devts does not promise an order between events of different emitters, nor that a delivered event was processed. It
//! does not protect against members that lie. If an emitter dies before it has sent the first byte of an event, that
//! event is lost.
//!
//! # Turns
//!
//! A *turn* is one run of a handler, of a hook, or of a closure given to [`NodeHandle::with`]. A node runs one turn
//! at a time. [`Context::emit`] and [`Context::send`] never wait. Use [`Context::then`] or [`Context::spawn`] to wait
//! for other nodes. An event's `Serialize` runs under a lock, so it must not emit.
//!
//! A turn must not block its thread, because the node's heartbeats may wait behind it. After 2 s other members begin
//! to suspect the node. Use [`Context::unblock`] for files and long computations. `snapshot`, `restore` and `merge`
//! cannot use it, so keep them short.
//!
//! # Dropped futures
//!
//! A future can be dropped before it is ready, as `select!` does:
//!
//! | future | effect |
//! |---|---|
//! | `emit`, `send`, `open`, `Channel::send` | nothing was sent, and the event is gone with the future. To continue later, `pin!` the future and select on `&mut future`. With `Builder::data` an `emit` may have sent its event |
//! | `send(..).delivered()`, `request` | the handler may run or have run |
//! | `with`, `call` | the closure does not run, unless its turn has begun: then the turn runs to its end |
//! | `Context::unblock` | the closure still runs if the future was polled; its result is dropped |
//! | `stop` | the node still stops; wait with `stopped` |
//! | `run_until` | the node keeps running, unless it was stopping already |
//! | `join` | the node stops, and its port is free again |
//! | all others, such as `Channel::recv` | nothing is lost |
//!
//! # Reusable nodes
//!
//! The module [`toolkit`] has what a library of nodes needs beyond the verbs: non-blocking logging, feeds for
//! subscribers, disk I/O and checked encoding. The module [`data`] has a write-ahead log.
//!
//! # Runtimes
//!
//! The features `tokio` (the default) and `smol` each add a runtime; both can be enabled. A node uses the runtime
//! given to [`Builder::runtime`]. Without one it uses tokio inside a tokio context, and smol elsewhere.
//!
//! The feature `sim` adds the module `sim`, which tests your node in simulated clusters with crashes and partitions.
//! The feature `cbor` adds an encoding for events whose definitions may differ between nodes: see [`Event`].
//! The feature `tls`, also a default, adds `Keyring` and `Certificates`, which encrypt links between machines.
//! With the feature `anyhow`, `?` turns [`Error`] into that of `anyhow`.
//! With the feature `metrics` nodes publish their counters through the crate `metrics`, and with `tracing` handlers
//! and requests run in spans of that crate, whose traces can go on at other nodes.

mod address;
mod api;
mod config;
mod contents;
pub mod data;
mod date;
mod diagnostics;
mod dispatch;
mod driver;
mod encode;
mod error;
mod event;
mod joining;
mod keeper;
mod logging;
mod macros;
mod members;
mod message;
mod node_core;
mod queues;
mod runtimes;
mod secure;
mod shape;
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
mod traces;

pub use api::channel::{Channel, ChannelError, Open};
pub use api::cluster::Cluster;
pub use api::context::{Context, Task};
pub use api::emit::{Emit, EmitError, Unsent};
pub use api::events::Events;
pub use api::feed::Feed;
pub use api::handle::{NodeHandle, StopError, TurnError};
pub use api::node::{Answer, Deferred, Handler, IntoReply, Node};
pub use api::reply::Reply;
pub use api::request::{Request, RequestError};
pub use api::run::{run_until, try_run_until};
pub use api::send::{Delivered, SendError, SendEvent};
pub use api::shutdown::StopGuard;
pub use config::{Config, ConfigError, EngineConfig, NotLoopback, OnMinority, OnPanic, Profile, Security};
pub use contents::Gap;
pub use devts_proto::claim::GUEST;
pub use devts_proto::engine::{Counters, Refusal, Undeliverable};
pub use devts_proto::{Life, NodeId};
pub use diagnostics::stats::{Counted, Stats, StatsError};
pub use diagnostics::why::{Why, WhyError};
pub use diagnostics::{remote, stats, why};
pub use encode::{Codec, CodecError, DecodeError};
pub use error::{Error, Result};
pub use event::{Event, Older};
pub use joining::error::{JoinError, TableError};
pub use macros::{Event, node, on};
pub use members::info::InfoError;
pub use members::member::{Incompatible, Member, PeerEvent};
pub use members::views::{Membership, MembershipEvent, View};
pub use message::bytes::Bytes;
#[cfg(feature = "cbor")]
pub use message::cbor::Cbor;
pub use message::named::Named;
pub use message::rejected::Rejected;
pub use runtimes::{NoRuntime, block_on, ctrl_c};
pub use secure::Protection;
#[cfg(feature = "tls")]
pub use secure::{CertificateError, Certificates, KeyError, Keyring};
pub use start::admission::Peer;
pub use start::app::{App, AppNode, Cx, NewApp, app};
pub use start::builder::{Builder, join};
pub use start::seeds::ToSeeds;
pub use start::state_slot::State;
pub use sync::feed::Fed;
pub use sync::scope::untraced;
#[cfg(feature = "tracing")]
pub use traces::{propagate_trace_context, propagate_traces};

pub use devts_rt as rt;
pub use devts_rt::{Runtime, Transport};
#[cfg(feature = "smol")]
pub use devts_smol::Smol;
#[cfg(feature = "tokio")]
pub use devts_tokio::Tokio;

/// For generated code. Not part of the public interface.
#[doc(hidden)]
pub mod __private {
    pub use crate::api::returned::{Fallible, Other, Returned};
    pub use serde::{Serialize, de::DeserializeOwned};

    /// Whether two names are equal, at compile time.
    pub const fn is_same(one: &str, other: &str) -> bool {
        let (one, other) = (one.as_bytes(), other.as_bytes());
        let mut at = 0;
        while at < one.len() && at < other.len() && one[at] == other[at] {
            at += 1;
        }
        at == one.len() && at == other.len()
    }
}
