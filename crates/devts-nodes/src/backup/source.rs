//! Chooses the replica from which a backup reads a store, and notices if the cluster has a second store.

use super::client::Backups;
use super::error::BackupError;
use super::survey::{SurveyedNode, newest};
use devts::NodeId;
use devts_store::__private::avoid_sick_replica;

impl Backups {
    /// A backup can hold only one store of a kind. The data of a second one fails it, unless it may be stale.
    pub(super) async fn choose_source(&self, kind: &str, is_stale: bool) -> Result<NodeId, BackupError> {
        let (node, nodes) = if is_stale {
            let nodes = self.survey(kind).await?;
            (self.newest_replica(kind, &nodes)?, nodes)
        } else {
            let preferred = self.ready_replica(kind).await?;
            let others =
                self.members(kind).into_iter().filter(|member| member.ready && member.id != preferred);
            let others = others.map(|member| member.id).collect();
            let node = avoid_sick_replica(&self.cluster, preferred, others).await;
            if node != preferred {
                self.warn(&format!(
                    "reading `{kind}` from node {node}, because node {preferred} is not ready"
                ));
            }
            (node, self.survey_responsive(kind, node).await)
        };
        match describe_other_store(kind, node, &nodes) {
            Some(why) if !is_stale => return Err(BackupError::Refused { why }),
            Some(warning) => self.warn(&warning),
            None => {}
        }
        Ok(node)
    }

    /// Returns the node with the most recent data. If the cluster has two stores of this kind, it considers
    /// only the store of the preferred instance, so that an operator can back up a superseded store.
    fn newest_replica(&self, kind: &str, nodes: &[SurveyedNode]) -> Result<NodeId, BackupError> {
        let preferred = nodes
            .iter()
            .find(|node| node.survey.has_data && node.member.address == self.preferred)
            .filter(|node| data_of_other_store(node, nodes).is_some());
        let is_candidate = |node: &&SurveyedNode| {
            preferred.is_none_or(|preferred| node.survey.founders == preferred.survey.founders)
        };
        Ok(newest(kind, nodes.iter().filter(is_candidate))?.member.id)
    }
}

fn describe_other_store(kind: &str, source: NodeId, nodes: &[SurveyedNode]) -> Option<String> {
    let source = nodes.iter().find(|node| node.member.id == source)?;
    // If the source does not know its store, any two stores with data deserve the warning.
    let reference = match source.survey.founders.is_empty() {
        true => nodes.iter().find(|node| node.survey.has_data)?,
        false => source,
    };
    let other = data_of_other_store(reference, nodes)?;
    Some(format!(
        "`{kind}` has more than one store, and a backup can have only that of the instance at {}. The instance at \
         {} has another one: back up each with `--stale`, and reset the one that is obsolete",
        source.member.address, other.member.address
    ))
}

/// Returns one of `nodes` that has data, and belongs to a different store than `node`.
fn data_of_other_store<'a>(node: &SurveyedNode, nodes: &'a [SurveyedNode]) -> Option<&'a SurveyedNode> {
    nodes.iter().find(|other| other.survey.has_data && other.survey.founders != node.survey.founders)
}
