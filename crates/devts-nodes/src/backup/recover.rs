//! Recovers a store that has lost its quorum for good, from its most recent surviving replica.

use super::client::{Backups, POLL};
use super::error::BackupError;
use super::survey::{SurveyedNode, newest};
use super::upload::Source;
use devts::__private::ErasedFuture;
use devts::NodeId;
use devts::remote::Names;
use devts_store::__private::{Condition, Survey};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a store that sees a quorum gets to elect a leader, before it counts as lost.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The plan for recovering one store. See [`Backups::plan_recovery`].
#[derive(Clone, Debug)]
pub struct Recovery {
    kind: String,
    source: SurveyedNode,
    nodes: Vec<SurveyedNode>,
}

impl Recovery {
    fn of(kind: &str, nodes: Vec<SurveyedNode>) -> Result<Recovery, BackupError> {
        Ok(Recovery { kind: kind.into(), source: newest(kind, nodes.iter())?.clone(), nodes })
    }

    /// Returns the node kind of the store.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Returns the node that has the most recent data, and its address.
    pub fn source(&self) -> (NodeId, SocketAddr) {
        (self.source.member.id, self.source.member.address)
    }

    /// Returns the index of the last Raft log entry that the recovery keeps.
    pub fn index(&self) -> u64 {
        self.source.survey.backup.unwrap_or(self.source.survey.last.index)
    }

    /// Returns how many voters of the store are not running with an intact disk.
    fn missing_voters(&self) -> usize {
        let has = |disk| self.nodes.iter().any(|node| node.survey.disk == disk && !node.survey.is_abstaining);
        self.source.survey.voters.iter().filter(|disk| !has(Some(**disk))).count()
    }

    /// Returns whether a node belongs to a store that must not be replaced while it has a leader: that of the
    /// source, or another one that has data.
    fn is_worth_keeping(&self, survey: &Survey) -> bool {
        survey.has_data || !survey.founders.is_empty() && survey.founders == self.source.survey.founders
    }

    /// Returns whether the store of the source has a leader. Fails if only a second store with data has one.
    fn has_leader(&self) -> Result<bool, BackupError> {
        let has_leader =
            self.any_worth_keeping(|survey| survey.leads && survey.founders == self.source.survey.founders);
        if has_leader || !self.any_worth_keeping(|survey| survey.leads) {
            return Ok(has_leader);
        }
        let why = format!(
            "the node at {} has the longest log of `{}` but no quorum, and other nodes are serving a second store. If \
             that node has a copy, such as one for staging, stop it and check its seeds. If the second store was \
             started by mistake, discard it: run `devts backup --stale` with the address of that node, and then \
             `devts restore --replace`",
            self.source.member.address, self.kind
        );
        Err(BackupError::Refused { why })
    }

    fn any_worth_keeping(&self, is: impl Fn(&Survey) -> bool) -> bool {
        self.nodes.iter().any(|node| self.is_worth_keeping(&node.survey) && is(&node.survey))
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the store `{}` has no quorum: ", self.kind)?;
        match self.source.survey.backup {
            Some(_) => writeln!(f, "a restore or a recovery has not completed")?,
            None => {
                let voters = self.source.survey.voters.len();
                writeln!(f, "{} of {voters} voters are missing", self.missing_voters())?;
            }
        }
        let (node, address) = self.source();
        let name = Names::among([]).of(node);
        let index = self.index();
        write!(
            f,
            "node {name} at {address} has the newest data, up to index {index}. Later writes will be lost"
        )
    }
}

impl Backups {
    /// Finds the stores that have no quorum, and plans their recovery. Changes nothing.
    ///
    /// The result is empty if every store has a leader.
    ///
    /// # Errors
    ///
    /// Fails if a store without a leader has no surviving replica, or fewer running nodes than it expects.
    /// Also fails if the files of a disk machine have commands that no surviving Raft log has.
    pub async fn plan_recovery(&self) -> Result<Vec<Recovery>, BackupError> {
        let kinds = self.store_kinds();
        if kinds.is_empty() {
            return Err(BackupError::NoNodes);
        }
        let mut plans = Vec::new();
        for kind in kinds {
            plans.extend(self.plan(&kind).await?);
        }
        Ok(plans)
    }

    #[inline(never)]
    fn plan<'a>(&'a self, kind: &'a str) -> ErasedFuture<'a, Result<Option<Recovery>, BackupError>> {
        ErasedFuture::new(async move {
            let deadline = self.cluster.now() + ELECTION_TIMEOUT;
            loop {
                let plan = Recovery::of(kind, self.survey(kind).await?)?;
                if plan.has_leader()? {
                    return Ok(None);
                }
                // A store that is electing its leader, or starting from a backup, needs no recovery.
                let may_start = plan.any_worth_keeping(|survey| survey.sees_quorum)
                    || plan.source.survey.backup.is_some();
                if !may_start || self.cluster.now() >= deadline {
                    break;
                }
                self.cluster.sleep(POLL).await;
            }
            let plan = Recovery::of(kind, self.survey_for_first_start(kind).await?)?;
            if plan.has_leader()? {
                return Ok(None);
            }
            if plan.source.survey.backup.is_none() && plan.missing_voters() == 0 {
                let why = format!("`{kind}` has no leader, but all its voters are running: see their logs");
                return Err(BackupError::Refused { why });
            }
            // A recovery replaces the files of every node, and these may be the only copy of acknowledged
            // writes.
            let recovered = plan.source.survey.backup.unwrap_or(plan.source.survey.last.index);
            if let Some(node) = plan.nodes.iter().find(|node| node.survey.files_ahead > Some(recovered)) {
                let why = format!(
                    "the files of the state machine of `{kind}` on node {} are ahead of every Raft log, and a \
                 recovery would replace them: import them into a new store, or stop that node to recover \
                 without them",
                    node.member.id
                );
                return Err(BackupError::Refused { why });
            }
            Ok(Some(plan))
        })
    }

    /// Starts a new store from the most recent surviving replica, and waits until it can serve.
    ///
    /// **Make sure that the missing voters no longer run.** If they are only cut off, they keep accepting
    /// writes, which are lost once they reconnect. Writes that no survivor has received are lost too, so a
    /// job can be missing or run again. The nodes keep running, and so do their workers, leases and watchers.
    ///
    /// # Errors
    ///
    /// Fails if the store has made progress since it was planned, or if a node fails meanwhile. No data is
    /// lost by that: plan the recovery again, and repeat the call.
    pub async fn recover(&self, plan: &Recovery) -> Result<(), BackupError> {
        self.carry_out(plan).await
    }

    #[inline(never)]
    fn carry_out<'a>(&'a self, plan: &'a Recovery) -> ErasedFuture<'a, Result<(), BackupError>> {
        ErasedFuture::new(async move {
            let condition = |survey: &Survey| match plan.is_worth_keeping(survey) || !survey.sees_quorum {
                true => Condition::EndsAt(survey.last),
                false => Condition::NoData,
            };
            let source = Source::Node(plan.source.member.id);
            let replacement = self.start_replacement(&plan.kind, &plan.nodes, source, condition).await?;
            replacement.check(&mut Vec::new()).await?;
            replacement.complete().await
        })
    }
}
