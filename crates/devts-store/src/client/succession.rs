//! Makes this node the leader. [`succession`](crate::server::leadership::succession) has the protocol.

use super::{Client, RETRY};
use crate::error::StoreError;
use crate::server::leadership::succession::Attempt;
use futures_util::future::BoxFuture;

impl Client {
    pub(crate) fn take_leadership(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let deadline = self.node.now() + self.call_timeout;
            let mut campaign = None;
            loop {
                // Catching up first keeps the pause of the leader short. This also waits for an election.
                self.catch_up(deadline).await?;
                let started = self.node.now();
                match self.node.with(move |server, cx| server.request_leadership(campaign, cx)).await?.await {
                    Ok(Attempt::Leads) => return Ok(()),
                    Ok(Attempt::Failed(error)) => return Err(error),
                    Ok(Attempt::Campaigns(term)) => campaign = Some(term),
                    Ok(Attempt::Declined) | Err(_) => {
                        // The leader appends nothing during an attempt, so back off for twice its duration.
                        let pause = RETRY.max(2 * (self.node.now() - started));
                        if self.node.now() + pause + RETRY >= deadline {
                            return Err(StoreError::Busy);
                        }
                        self.node.sleep(pause).await;
                    }
                }
            }
        })
    }
}
