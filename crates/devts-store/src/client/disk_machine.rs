//! Waits for the disk machine of this node.

use super::Client;
use crate::error::StoreError;
use crate::server::Server;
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
            let applied = self.read_linearizable(wait_for_last_command).await?;
            match self.node.with_timeout(deadline.saturating_sub(self.node.now()), applied).await {
                Ok(applied) => applied.unwrap_or(Err(StoreError::Stopped)).map(drop),
                Err(_) => Err(self.node.with(|server, _| server.machine_timeout()).await?),
            }
        })
    }

    pub(crate) fn applied_after(&self, index: u64) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let applied =
                self.node.with(move |server, _| server.wait_for_command(index.saturating_add(1))).await?;
            applied.await.unwrap_or(Err(StoreError::Stopped))
        })
    }
}
