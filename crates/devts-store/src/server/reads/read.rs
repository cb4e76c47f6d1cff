//! `Read`: a closure that a local caller wants to have run on the replica.

use crate::error::StoreError;
use crate::server::Server;
use crate::support::inbox::Queued;
use crate::support::lanes::Issuer;
use crate::support::overload::Priority;
use devts::__private::{Scope, Waiting};
use futures_channel::oneshot::Sender;
use std::time::Duration;

/// The size that is charged per read, whatever its closure holds.
const BYTES: usize = 1 << 10;

/// What the replica must have applied before a read runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Every write that was acknowledged, on any node, before the read started.
    Linearizable,
    /// All that a local reader has seen before. After a disk error, the replica restarts from its last
    /// checkpoint and is behind for a while. The state of a superseded store is never read.
    Monotonic,
    /// Any entry.
    Any,
}

/// A closure together with the way to its caller, who gets [`StoreError::Stopped`] if this is dropped.
pub(crate) trait Work: Send {
    fn complete(self: Box<Self>, server: Result<&mut Server, StoreError>);
    fn is_cancelled(&self) -> bool;
}

impl<T: Send, F: FnOnce(&mut Server) -> T + Send> Work for (F, Sender<Result<T, StoreError>>) {
    fn complete(self: Box<Self>, server: Result<&mut Server, StoreError>) {
        let (closure, caller) = *self;
        _ = caller.send(server.map(closure));
    }

    fn is_cancelled(&self) -> bool {
        self.1.is_canceled()
    }
}

pub(crate) struct Read {
    pub(crate) work: Box<dyn Work>,
    pub(crate) freshness: Freshness,
    pub(crate) priority: Priority,
    pub(crate) issuer: Issuer,
    pub(crate) started: Duration,
    pub(crate) timeout: Duration,
    pub(crate) scope: Scope,
    /// For a [`Check`](crate::Check): the highest index that any caller had seen before this read.
    pub(crate) highest_seen: Option<u64>,
}

impl Read {
    pub(super) fn waiting(&self, now: Duration) -> Waiting {
        Waiting { waited: now.saturating_sub(self.started), timeout: self.timeout }
    }

    pub(super) fn has_expired(&self, now: Duration) -> bool {
        now >= self.started + self.timeout
    }

    pub(super) fn run(self, server: &mut Server) {
        if let (Some(check), Some(highest_seen)) = (server.common.machine.verifier(), self.highest_seen) {
            check.read(highest_seen, server.applied());
        }
        self.scope.enter(|| self.work.complete(Ok(server)));
    }

    /// Fails the read if there is an error. Otherwise returns it, unless its caller has given up.
    pub(super) fn unless(self, error: Option<StoreError>) -> Option<Read> {
        let Some(error) = error else { return Some(self).filter(|read| !read.is_cancelled()) };
        self.work.complete(Err(error));
        None
    }

    pub(super) fn unless_expired(self, error: &StoreError, now: Duration) -> Option<Read> {
        let error = self.has_expired(now).then(|| error.clone());
        self.unless(error)
    }
}

impl Queued for Read {
    type Shared = ();

    fn bytes(&self) -> usize {
        BYTES
    }

    fn is_cancelled(&self) -> bool {
        self.work.is_cancelled()
    }
}
