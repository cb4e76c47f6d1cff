//! The sans-IO protocol engine of devts: membership, event delivery, and calls between nodes.
//!
//! This crate does not use clocks, sockets, threads, executors or user types. It is `no_std` with `alloc`, so
//! the compiler enforces that. A driver passes in inputs and commands along with the current time, and
//! performs the actions that [`engine::Engine::poll_output`] returns.
//!
//! The following loop drives two engines, passing bytes directly from one to the other:
//!
//! ```
//! use devts_proto::engine::Me;
//! use devts_proto::wire::Outgoing;
//! use devts_proto::{Config, Engine, Instant, Life, LinkId, NodeId, Output};
//! use std::time::Duration;
//!
//! let mut now = Instant::from_origin(Duration::from_secs(1));
//! let address = |id| ([127, 0, 0, 1], id).into();
//! let engine = |id: u16| {
//!     let life = Life { node: NodeId::new(id.into()).unwrap(), boot: 1 };
//!     let me = Me { life, address: address(id), kind: "example".into(), info: Default::default() };
//!     Engine::new(now, Config::default(), me, id.into())
//! };
//! let mut nodes = [engine(1), engine(2)];
//! nodes[0].join(now, 0, false); // no seed addresses: founds a cluster
//! nodes[1].join(now, 1, true); // one seed address: dials it
//! let mut ends = [LinkId(0); 2]; // each node's id for the link between them
//!
//! while nodes.iter().any(|engine| engine.view().count() < 2) {
//!     for (this, peer) in [(0, 1), (1, 0)] {
//!         match nodes[this].poll_output(now) {
//!             Output::Dial { link, .. } => {
//!                 ends[this] = link;
//!                 ends[peer] = nodes[peer].handle_accepted(now, address(9));
//!                 nodes[this].handle_link_up(now, link);
//!             }
//!             Output::Write(link) => {
//!                 let mut frames = Outgoing::default();
//!                 while nodes[this].transmit(now, link, &mut frames, 65_536) {}
//!                 nodes[peer].handle_received(now, ends[peer], frames.copy_rest(0).into());
//!             }
//!             Output::Wait(until) if until <= now => nodes[this].handle_timeout(now),
//!             // A real driver sleeps until the deadline or until bytes arrive.
//!             Output::Wait(_) => now = now + Duration::from_millis(1),
//!             // Events, calls and membership changes are for the application.
//!             output => println!("node {}: {output:?}", this + 1),
//!         }
//!     }
//! }
//! ```
//!
//! [`engine`] builds on [`wire`] and on the modules `member`, `overlay`, `history` and `session`, which this
//! documentation leaves out. Those modules never import one another, and the types that they share are in
//! leaf modules.
//!
//! This crate is a component of `devts`, and its API may change in any release.

#![cfg_attr(not(test), no_std)]

extern crate alloc;

#[doc(hidden)]
pub mod call;
#[doc(hidden)]
pub mod checksum;
#[doc(hidden)]
pub mod claim;
#[doc(hidden)]
pub mod cluster_record;
#[doc(hidden)]
pub mod codec;
pub mod config;
#[doc(hidden)]
pub mod emitter;
pub mod engine;
#[doc(hidden)]
pub mod history;
pub mod id;
#[doc(hidden)]
pub mod member;
#[doc(hidden)]
pub mod overlay;
#[doc(hidden)]
pub mod rng;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod sorted;
#[doc(hidden)]
pub mod table;
pub mod time;
pub mod wire;

pub use config::{Config, ConfigError};
pub use engine::{Engine, Output};
pub use id::{ChannelId, Life, LinkId, NodeId, RequestId};
pub use time::Instant;
