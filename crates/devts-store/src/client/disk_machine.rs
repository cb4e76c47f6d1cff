//! Waits for the disk machine of this node.

use super::Client;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::disk_machine::applying::Reached;
use crate::server::reads::read::Freshness;
use futures_util::future::BoxFuture;

impl Client {
    /// Waits until the machine has applied every command that was committed before the call.
    pub(crate) fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let deadline = self.node.now() + self.call_timeout;
            let wait_for_last_command = |server: &mut Server| {
                let last = server.map_at(0).map_or(0, |map| map.machine.last());
                server.wait_for_command(last)
            };
            let applied = match self.read_replica(Freshness::Linearizable, wait_for_last_command).await? {
                Reached::Now(outcome) => return outcome.map(drop),
                Reached::Later(applied) => applied,
            };
            match self.node.with_timeout(self.time_until(deadline), applied).await {
                Ok(applied) => applied.unwrap_or(Err(StoreError::Stopped)).map(drop),
                Err(_) => Err(self.node.with(|server, _| server.machine_timeout()).await?),
            }
        })
    }

    pub(crate) fn applied_after(&self, index: u64) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let wait = move |server: &mut Server, cx: &mut Cx| {
                let applied = server.wait_for_command(index.saturating_add(1));
                server.advance(cx); // a follower may be gathering the commands
                applied
            };
            match self.node.with(wait).await? {
                Reached::Now(outcome) => outcome,
                Reached::Later(applied) => applied.await.unwrap_or(Err(StoreError::Stopped)),
            }
        })
    }
}
