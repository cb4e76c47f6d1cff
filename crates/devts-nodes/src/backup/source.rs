//! Chooses the replica from which a backup reads a store, and notices if the cluster has a second store.

use super::client::Backups;
use super::error::BackupError;
use super::survey::{SurveyedNode, newest};
use devts::NodeId;

/// The replica that a store is downloaded from.
pub(super) struct Source {
    pub(super) node: NodeId,
    /// Whether another store of the same kind has data, which the backup does not include.
    pub(super) omits_other_store: bool,
}

impl Backups {
    pub(super) async fn choose_source(&self, kind: &str, is_stale: bool) -> Result<Source, BackupError> {
        let (node, surveyed) = if is_stale {
            let surveyed = self.survey(kind).await?;
            (self.newest_replica(kind, surveyed.clone())?, surveyed)
        } else {
            (self.ready_replica(kind).await?, self.survey_responsive(kind).await)
        };
        let source = surveyed.iter().find(|surveyed| surveyed.member.id == node);
        let beside_other = source.filter(|source| has_other_store_data(source, &surveyed));
        if let Some(source) = beside_other {
            self.warn(&format!(
                "`{kind}` has more than one store, and the backup has only that of the instance at {}",
                source.member.address
            ));
        }
        Ok(Source { node, omits_other_store: beside_other.is_some() })
    }

    /// Returns the node with the most recent data. If the cluster has two stores of this kind, it considers
    /// only the store of the preferred instance, so that an operator can back up a superseded store.
    fn newest_replica(&self, kind: &str, mut nodes: Vec<SurveyedNode>) -> Result<NodeId, BackupError> {
        let preferred =
            nodes.iter().find(|node| node.survey.has_data && node.member.address == self.preferred);
        if let Some(preferred) = preferred.filter(|node| has_other_store_data(node, &nodes)).cloned() {
            nodes.retain(|node| node.survey.founders == preferred.survey.founders);
        }
        Ok(newest(kind, &nodes)?.member.id)
    }
}

/// Returns whether `node` belongs to a store, and one of `nodes` has data of a different one.
fn has_other_store_data(node: &SurveyedNode, nodes: &[SurveyedNode]) -> bool {
    let founders = &node.survey.founders;
    !founders.is_empty()
        && nodes.iter().any(|other| other.survey.has_data && other.survey.founders != *founders)
}
