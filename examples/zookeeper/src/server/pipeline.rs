//! `Pipeline`: the writes of a connection that are in flight.
//!
//! The store applies commands in the order in which their calls are first polled, so no write has to wait for
//! the reply to the one before it.

use super::memory::Reservation;
use super::session::{Session, apply};
use crate::tree::Command;
use crate::tree::acl::Identities;
use crate::tree::transaction::Operation;
use crate::wire::request::Opcodes;
use crate::wire::response::Response;
use anyhow::Result;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use std::time::Instant;

/// At either limit, the connection stops reading. The renewals of other sessions queue behind these writes.
const MAX_WRITES: usize = 128;
const MAX_BYTES: usize = 1 << 20;

pub(super) struct Write {
    pub(super) xid: i32,
    pub(super) opcodes: Opcodes,
    pub(super) operations: Vec<Operation>,
    pub(super) identities: Identities,
    /// About the memory that it takes.
    pub(super) bytes: usize,
    pub(super) reservations: [Reservation; 2],
}

pub(super) struct Completed {
    pub(super) response: Response,
    pub(super) submitted: Instant,
    /// Those of the write. They also stand for its response, whose size is in proportion to the request's.
    pub(super) reservations: [Reservation; 2],
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Pipeline {
    writes: FuturesOrdered<BoxFuture<'static, Result<Completed>>>,
    bytes: usize,
    next_number: u64,
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.writes.len() < MAX_WRITES && self.bytes < MAX_BYTES
    }

    pub(super) fn push(&mut self, write: Write, session: &Session) {
        let Write { xid, opcodes, operations, identities, bytes, reservations } = write;
        let command =
            Command::Write { caller: session.caller, number: self.next_number, identities, operations };
        self.next_number += 1;
        self.bytes += bytes;
        let store = session.store.clone();
        let call = async move {
            let submitted = Instant::now();
            let applied = apply(&store, command).await?;
            let response = Response { xid, zxid: applied.zxid, body: opcodes.body(applied.outcome) };
            Ok(Completed { response, submitted, reservations, bytes })
        };
        self.writes.push_back(call.boxed());
    }

    /// Waits for the oldest write, if there is one. This is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Completed>> {
        let completed = self.writes.next().await?;
        Some(completed.inspect(|completed| self.bytes -= completed.bytes))
    }
}
