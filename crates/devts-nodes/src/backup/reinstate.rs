//! Puts a store that another one has superseded back into service.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::survey::SurveyedNode;
use devts::__private::ErasedFuture;
use devts_store::__private::Reinstate;
use futures_util::future::try_join_all;
use std::time::Duration;

/// How long the store gets to elect a leader, on top of the request timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Backups {
    /// Lets each store that has yielded to a second one serve its own data again, and returns their kinds.
    ///
    /// The result is empty if no store is superseded. Nodes that are down follow when they return.
    ///
    /// **Make sure that the other store is not the one in use.** If it is only cut off, both accept writes
    /// until they meet again, and the one with the shorter Raft log then yields.
    ///
    /// # Errors
    ///
    /// Changes nothing if a node of the other store is running. Also fails if the store elects no leader
    /// afterwards.
    pub async fn reinstate(&self) -> Result<Vec<String>, BackupError> {
        self.reinstate_all().await
    }

    #[inline(never)]
    fn reinstate_all(&self) -> ErasedFuture<'_, Result<Vec<String>, BackupError>> {
        ErasedFuture::new(async move {
            let kinds = self.store_kinds();
            if kinds.is_empty() {
                return Err(BackupError::NoNodes);
            }
            let mut superseded = Vec::new();
            for kind in kinds {
                let nodes = self.survey(&kind).await?;
                if let Some(yielding) = nodes.iter().find(|node| node.survey.is_superseded) {
                    check_that_rival_is_gone(&kind, yielding, &nodes)?;
                    superseded.push((kind, nodes));
                }
            }
            for (kind, nodes) in &superseded {
                let count = nodes.iter().map(|node| node.survey.reinstatements).max().unwrap_or(0);
                let send = |node: &SurveyedNode| {
                    self.cluster
                        .request(node.member.id, Reinstate { reinstatements: count + 1 })
                        .timeout(self.timeout)
                };
                try_join_all(nodes.iter().map(send)).await.map_err(BackupError::request(kind))?;
            }
            for (kind, _) in &superseded {
                self.wait_until_in_service(kind).await?;
            }
            Ok(superseded.into_iter().map(|(kind, _)| kind).collect())
        })
    }

    async fn wait_until_in_service(&self, kind: &str) -> Result<(), BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout).saturating_add(ELECTION_TIMEOUT);
        while self.cluster.now() < deadline {
            self.cluster.sleep(POLL).await;
            if self.survey(kind).await?.iter().any(|node| node.survey.leads && !node.survey.is_superseded) {
                return Ok(());
            }
        }
        let why = format!("`{kind}` was reinstated, but has no leader: run `devts store status`");
        Err(BackupError::Refused { why })
    }
}

fn check_that_rival_is_gone(
    kind: &str,
    yielding: &SurveyedNode,
    nodes: &[SurveyedNode],
) -> Result<(), BackupError> {
    let is_of_other_store = |node: &&SurveyedNode| {
        !node.survey.founders.is_empty() && node.survey.founders != yielding.survey.founders
    };
    let Some(rival) = nodes.iter().find(is_of_other_store) else { return Ok(()) };
    let why = format!(
        "the instance at {} has a superseded `{kind}`, and the one at {} belongs to another store. To keep the \
         first, stop all instances of the second, or give them their own cluster name, and retry",
        yielding.member.address, rival.member.address
    );
    Err(BackupError::Refused { why })
}
