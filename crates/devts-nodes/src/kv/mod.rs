//! `Kv`: an eventually consistent map that every member holds in full. It is a last-writer-wins CRDT with
//! tombstones.
//!
//! Start with [`order`]. It defines which of two writes of a key wins, and explains why a delete wins over a
//! concurrent update, and thus a logout over a concurrent save of its session.
//!
//! The modules, lowest layer first:
//!
//! | modules | contents |
//! |---|---|
//! | [`order`], [`version`], [`context`], [`entry`], [`session_key`] | one write of one key |
//! | [`map`], [`snapshot`] | the CRDT as plain data, its policies by prefix, and what a node passes on with it |
//! | [`name`], [`event`], [`operation`], [`error`], [`notice`], [`config`], [`digest`] | the inputs and outputs of a node |
//! | [`remote`], [`confirm`], [`everywhere`] | requests to other nodes: from clients, and to confirm writes |
//! | [`remote_writes`] | the writes of clients that wait for capacity |
//! | [`staging`], [`node`], [`commit`] | the state of a node, its puts and deletes, and emitting writes |
//! | [`conditional`], [`revocation`], [`ttl`], [`execute`] | the other writes, expiry, and running an operation |
//! | [`eviction`], [`absence`], [`retention`] | the bounds on keys and on tombstones |
//! | [`staleness`], [`transfer`] | taking, restoring and merging snapshots |
//! | [`writing`], [`handle`], [`backup`] | access from other tasks |
//! | [`handlers`] | the `Node` implementation, which routes events and snapshots to all of these |

mod absence;
pub(crate) mod backup;
mod commit;
mod conditional;
pub(crate) mod config;
mod confirm;
pub(crate) mod context;
mod digest;
pub(crate) mod entry;
pub(crate) mod error;
pub(crate) mod event;
mod everywhere;
mod eviction;
mod execute;
pub(crate) mod handle;
mod handle_ttl;
mod handlers;
pub(crate) mod map;
mod name;
pub(crate) mod node;
pub(crate) mod notice;
mod operation;
pub(crate) mod order;
pub(crate) mod remote;
mod remote_writes;
mod retention;
mod revocation;
pub(crate) mod session_key;
pub(crate) mod snapshot;
mod staging;
mod staleness;
mod transfer;
pub(crate) mod ttl;
pub(crate) mod version;
pub(crate) mod writing;
