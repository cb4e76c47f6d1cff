//! Passes reads to the node. [`server::reads`](crate::server::reads) serves them.

use super::Client;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::reads::read::{Freshness, Read, Work};
use devts::__private::Scope;
use futures_channel::oneshot;
use std::time::Duration;

impl Client {
    /// Runs `closure` on the replica of this node, once that is fresh enough.
    pub(super) async fn read_replica<T, F>(&self, freshness: Freshness, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        let started = self.begin_read()?;
        self.queue_read(freshness, started, closure).await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Checks that the caller may wait for the node, and returns the time from which its timeout counts.
    #[inline]
    pub(super) fn begin_read(&self) -> Result<Duration, StoreError> {
        self.node.check_can_wait()?;
        Ok(self.node.now())
    }

    /// Passes a read to the node. The receiver is cancelled if the node stops first.
    pub(super) fn queue_read<T, F>(
        &self,
        freshness: Freshness,
        started: Duration,
        closure: F,
    ) -> oneshot::Receiver<Result<T, StoreError>>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        let (caller, result) = oneshot::channel();
        self.submit_read(freshness, started, Box::new((closure, caller)));
        result
    }

    /// Performs a linearizable read that no overload refuses.
    pub(crate) async fn read_urgently<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        self.clone().urgent().read_replica(Freshness::Linearizable, closure).await
    }

    /// Waits until this node has applied all that a working leader has committed.
    pub(super) async fn catch_up(&self, deadline: Duration) -> Result<(), StoreError> {
        if self.node.now() >= deadline {
            return Err(StoreError::NoMajority);
        }
        self.clone().within(self.time_until(deadline)).read_urgently(|_| ()).await
    }

    #[inline(never)]
    fn submit_read(&self, freshness: Freshness, started: Duration, work: Box<dyn Work>) {
        let read = Read {
            work,
            freshness,
            priority: self.priority,
            issuer: self.issuer,
            started,
            timeout: self.call_timeout,
            scope: Scope::current(),
            highest_seen: None,
        };
        if let Some(arrivals) = self.reads.push(read) {
            // The turn serves all callers that follow, so it does not belong to the trace of this one.
            devts::traces::untraced(|| self.node.post(|server, cx| server.on_reads(arrivals, cx)));
        }
    }
}
