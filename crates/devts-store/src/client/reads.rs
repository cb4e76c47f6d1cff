//! Passes reads to the node. [`server::reads`](crate::server::reads) serves them.

use super::Client;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::reads::read::{Freshness, Priority, Read, Work};
use devts::__private::Scope;
use futures_channel::oneshot;
use std::time::Duration;

impl Client {
    /// Runs `closure` on the replica of this node, once that is fresh enough.
    pub(super) async fn read_replica<T, F>(
        &self,
        freshness: Freshness,
        priority: Priority,
        closure: F,
    ) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        let (caller, result) = oneshot::channel();
        self.submit_read(freshness, priority, Box::new((closure, caller)))?;
        result.await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Performs a linearizable read that no overload refuses.
    pub(crate) async fn read_urgently<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(&mut Server) -> T + Send + 'static,
    {
        self.read_replica(Freshness::Linearizable, Priority::Urgent, closure).await
    }

    /// Waits until this node has applied all that a working leader has committed.
    pub(super) async fn catch_up(&self, deadline: Duration) -> Result<(), StoreError> {
        self.clone().within(self.time_until(deadline)).read_urgently(|_| ()).await
    }

    #[inline(never)]
    fn submit_read(
        &self,
        freshness: Freshness,
        priority: Priority,
        work: Box<dyn Work>,
    ) -> Result<(), StoreError> {
        self.node.check_can_wait()?;
        let read = Read {
            work,
            freshness,
            priority,
            started: self.node.now(),
            timeout: self.call_timeout,
            scope: Scope::current(),
            highest_seen: None,
        };
        if let Some(arrivals) = self.reads.push(read) {
            // The turn serves all callers that follow, so it does not belong to the trace of this one.
            devts::traces::untraced(|| self.node.post(|server, cx| server.on_reads(arrivals, cx)));
        }
        Ok(())
    }
}
