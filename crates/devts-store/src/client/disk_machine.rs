//! Waits for the disk machine of this node.

use super::Client;
use crate::disk_machine::waiters::Wait;
use crate::error::StoreError;
use crate::machine::format::catch;
use crate::server::Server;
use crate::server::disk_machine::waiting::Reached;
use crate::server::reads::read::Freshness;
use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use std::time::Duration;

impl Client {
    /// Waits until the machine has applied every command that was committed before the call.
    pub(crate) fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let deadline = self.node.now() + self.call_timeout;
            let applied =
                match self.read_replica(Freshness::Linearizable, Server::wait_for_last_command).await? {
                    Reached::Now(outcome) => return outcome.map(drop),
                    Reached::Later(applied) => applied,
                };
            self.wait_for_machine(deadline, applied).await?.map(drop)
        })
    }

    /// Runs `closure` on the machine's thread after a barrier, when the events of all commands that the
    /// machine has applied are queued.
    pub(crate) async fn between_batches<T, F>(&self, closure: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let deadline = self.node.now() + self.call_timeout;
        self.barrier().await?;
        let (caller, result) = oneshot::channel();
        let guarded = || catch(closure).map_err(|message| StoreError::Panicked { message });
        let start = Box::new((guarded, caller));
        self.node.post(|server, cx| server.on_subscriber(start, cx));
        self.wait_for_machine(deadline, result).await?.unwrap_or(Err(StoreError::Stopped))
    }

    async fn wait_for_machine<F: Future>(
        &self,
        deadline: Duration,
        wait: F,
    ) -> Result<F::Output, StoreError> {
        match self.node.with_timeout(self.time_until(deadline), wait).await {
            Ok(output) => Ok(output),
            Err(_) => Err(self.node.with(|server, _| server.machine_timeout()).await?),
        }
    }

    pub(crate) fn applied_after(&self, index: u64) -> Result<Wait, StoreError> {
        self.node.check_can_wait()?;
        // The turn serves all callers that follow, so it does not belong to the trace of this one.
        let queue_review = || devts::traces::untraced(|| self.node.post(Server::on_waiters));
        Ok(self.waiters.wait(index.saturating_add(1), queue_review))
    }
}
