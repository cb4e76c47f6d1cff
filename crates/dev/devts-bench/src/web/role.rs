//! Makes the benchmark's own process the leader or a follower of a store.
//!
//! A call at a follower is forwarded to the leader, so a result would otherwise depend on who has won the
//! first election.

use super::rounds::TIMEOUT;
use crate::Result;
use devts_nodes::store::__private::LeadRequest;
use devts_nodes::store::{Machine, StoreHandle};
use std::time::{Duration, Instant};

const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
}

impl Role {
    /// Returns the words that describe a workload in this role.
    pub(super) fn label(self) -> &'static str {
        match self {
            Role::Leader => "at the leader",
            Role::Follower => "at a follower",
        }
    }

    /// Moves the leadership until this process has the role. A replica that has just started refuses to
    /// lead, so this retries.
    pub(super) async fn assume<M: Machine>(self, store: &StoreHandle<M>) -> Result {
        let start = Instant::now();
        while let Err(error) = self.check(store) {
            if start.elapsed() > TIMEOUT {
                return Err(error);
            }
            if let Err(error) = self.move_leadership(store).await {
                eprintln!("cannot move the leadership yet: {error}");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Fails unless this process has the role.
    pub(super) fn check<M: Machine>(self, store: &StoreHandle<M>) -> Result {
        match store.leader() {
            Some(leader) if leader.is_local == (self == Role::Leader) => Ok(()),
            leader => {
                Err(format!("the calls should be {}, but the leader is {leader:?}", self.label()).into())
            }
        }
    }

    async fn move_leadership<M: Machine>(self, store: &StoreHandle<M>) -> Result {
        if self == Role::Leader {
            return Ok(store.take_leadership().await?);
        }
        let node = store.node();
        let view = node.view();
        let mut replicas = view.iter().filter(|member| member.kind == node.kind());
        let peer = replicas.find(|member| member.id != node.id()).ok_or("the store has no other replica")?;
        Ok(node.request(peer.id, LeadRequest { timeout: Duration::from_secs(5) }).await?)
    }
}
