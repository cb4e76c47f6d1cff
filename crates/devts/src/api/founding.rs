//! What a store and the `devts` command need of the cluster record. None of it is part of the public API.

use crate::api::cluster::Cluster;
use crate::api::request::RequestError;
use crate::data::record_file::RecordFile;
use crate::diagnostics::queries::Topic;
use crate::members::member::Member;
use crate::message::record::{Holding, RecordRequest};
use crate::queues::command::Command;
use crate::text::shell::quote;
use devts_proto::NodeId;
use devts_proto::cluster_record::{ClusterRecord, IdState, KindState};
use futures_util::future::join_all;
use std::sync::Arc;

/// Returns this node's copy of the record.
pub fn record(node: &Cluster) -> Arc<ClusterRecord> {
    node.core.founding.file.latest()
}

/// Returns the file that a store passes to each journal that it opens.
pub fn record_file(node: &Cluster) -> Arc<RecordFile> {
    node.core.founding.file.clone()
}

/// Returns whether the data that a store has found cannot be that of the cluster that it has joined.
pub fn is_data_foreign(node: &Cluster) -> bool {
    node.core.founding.file.predates_ids() && record(node).id.state == IdState::Created
}

/// Reports what the directory of a store holds.
pub fn set_holding(node: &Cluster, holding: Holding) {
    node.core.set_holding(holding);
}

/// Requests that this node founds its kind, as `bootstrap(true)` does.
pub fn request(node: &Cluster) {
    node.core.founding.request();
}

/// Returns whether that has been requested, and the node has no data yet.
pub fn is_requested(node: &Cluster) -> bool {
    node.core.founding.is_requested()
}

/// Returns whether a founder may write its first data. If the cluster needs an id before that, this starts to
/// create it. The `missing` kinds are recorded as having had data, so that they do not start empty.
pub fn ensure_cluster(node: &Cluster, missing: Vec<String>) -> bool {
    let must_create = node.core.founding.must_create_cluster(&record(node));
    if must_create {
        node.core.command(Command::CreateCluster { missing });
    }
    !must_create
}

/// Returns whether this node should log why it waits, which another node of its process may have done.
pub fn claim_log_line(node: &Cluster, reason: &str) -> bool {
    node.core.claim_log_line(reason)
}

/// Describes why this node must not found its kind, and what to do.
pub fn obstacle(node: &Cluster) -> Option<String> {
    node.core.why_not_founding()
}

/// Returns the command that lets this node's kind start empty.
pub fn init_kind_command(node: &Cluster) -> String {
    node.core.init_kind_command()
}

/// Returns the command that chooses the files of an instance for this node's kind. It has a placeholder for
/// the address, because this instance may have the wrong files.
pub fn import_command(node: &Cluster) -> String {
    let core = &node.core;
    format!("devts init ADDRESS --import --kind {}{}", quote(&core.kind), core.founding.settings.access)
}

/// What a member reports about its data.
#[derive(Clone, Debug)]
pub struct Surveyed {
    /// The member.
    pub member: Member,
    /// What it has of its kind's data.
    pub holding: Holding,
    /// Whether it has no change of the record left to write.
    pub is_saved: bool,
    /// Why it must not start empty, if it has no data.
    pub obstacle: Option<String>,
}

/// Queries the members for which `is_wanted` holds. Returns those that have responded, and the others with
/// their errors.
pub async fn survey(
    node: &Cluster,
    is_wanted: impl Fn(&Member) -> bool,
) -> (Vec<Surveyed>, Vec<(Member, RequestError)>) {
    let view = node.view();
    let members =
        Vec::from_iter(view.iter().filter(|member| !member.is_guest() && is_wanted(member)).cloned());
    let query = |member: &Member| node.query(member.id, Topic::Record, RecordRequest::default());
    let responses = join_all(members.iter().map(query)).await;
    let mut surveyed = Vec::new();
    let mut errors = Vec::new();
    for (member, response) in members.into_iter().zip(responses) {
        match response {
            Ok(response) => surveyed.push(Surveyed {
                member,
                holding: response.holding,
                is_saved: response.is_saved,
                obstacle: response.obstacle,
            }),
            Err(error) => errors.push((member, error)),
        }
    }
    (surveyed, errors)
}

/// Has a member put kinds into a state. With `creates`, the member creates the cluster with them instead.
///
/// Returns `false` if nothing was changed, because the cluster does or does not exist.
///
/// # Errors
///
/// Fails if the request does.
pub async fn change(
    node: &Cluster,
    member: NodeId,
    creates: bool,
    kinds: &[(String, KindState)],
) -> Result<bool, RequestError> {
    let kinds = kinds.iter().map(|(kind, state)| (kind.clone(), *state as u8)).collect();
    Ok(node.query(member, Topic::Record, RecordRequest { creates, kinds }).await?.is_applied)
}
