//! Prevents clusters with different names or ids from merging, whichever address a node dials.

use super::handshake::send_refusal;
use super::{Join, SeedStatus};
use crate::claim::GUEST;
use crate::engine::env::Env;
use crate::engine::env::link::DialPurpose;
use crate::engine::{CloseReason, Output, Refusal};
use crate::id::LinkId;
use crate::wire::{Hello, RequiredCredential, cluster_hash};
use alloc::format;
use alloc::string::String;

/// Starts the description of a cluster that differs only in its id.
const OTHER_ID: &str = "another cluster, which has the id";

impl Join {
    /// Refuses a peer from another cluster, and includes this cluster's name in the refusal.
    pub(crate) fn refuse_other_cluster(&mut self, env: &mut Env, id: LinkId, hello: &Hello) {
        if !has_other_name(env, hello) {
            return self.refuse_other_id(env, id);
        }
        send_refusal(env, id, Refusal::NotThatNode, describe_own_cluster(env), None);
        self.close_link_to_other_cluster(env, id, "a cluster with another name, or with none");
    }

    /// Refuses a peer from a cluster with the same name, and includes this cluster's id in the refusal.
    pub(crate) fn refuse_other_id(&mut self, env: &mut Env, id: LinkId) {
        send_refusal(env, id, Refusal::NotThatNode, format!("{OTHER_ID} {}", env.cluster.record.id), None);
        let peer = env.links.get(&id).and_then(|link| link.cluster);
        let other = peer.map_or("a cluster of devts 0.1".into(), |peer| format!("{OTHER_ID} {peer}"));
        self.close_link_to_other_cluster(env, id, &other);
    }

    /// Closes a link to another cluster.
    ///
    /// If the link was dialled at a seed address, the mismatch is reported to the user. A member reports it
    /// once per seed. A joiner reports it only if no other seed address leads to a member.
    pub(crate) fn close_link_to_other_cluster(&mut self, env: &mut Env, id: LinkId, other: &str) {
        let link = env.links.get(&id).filter(|link| matches!(link.purpose, Some(DialPurpose::Seed(_))));
        let Some(link) = link else {
            return env.close(id, CloseReason::Refused(Refusal::NotThatNode));
        };
        let seed = link.remote.map_or("a seed address".into(), |address| format!("seed address {address}"));
        let why = explain_mismatch(env, other);
        let text = format!("{seed}: {why}");
        self.mark_seed_unusable(env, id, Output::Refused { refusal: Refusal::NotThatNode, text });
        env.close(id, CloseReason::OtherCluster(why));
    }

    /// Records that this link's seed address cannot be used to join. `report` explains why.
    pub(crate) fn mark_seed_unusable(&mut self, env: &mut Env, id: LinkId, report: Output) {
        let Some(DialPurpose::Seed(seed)) = env.links.get(&id).and_then(|link| link.purpose) else {
            return;
        };
        if env.is_joining() {
            self.record_seed_result(seed, SeedStatus::Unusable(report));
        } else if !core::mem::replace(&mut self.seeds[seed].is_reported, true) {
            env.out.push_back(report);
        }
    }
}

/// Returns whether the name or the id of the peer's cluster rules out that it is this node's.
pub(crate) fn is_of_other_cluster(env: &Env, id: LinkId, hello: &Hello) -> bool {
    let peer = env.links.get(&id).and_then(|link| link.cluster);
    has_other_name(env, hello) || env.cluster.excludes(peer, hello.kind == GUEST)
}

/// An empty name matches only an empty name.
fn has_other_name(env: &Env, hello: &Hello) -> bool {
    hello.cluster() != cluster_hash(&env.config.cluster)
}

/// Explains why this node cannot join the cluster described by `other`. That cluster has another name or id,
/// or requires a key or certificates. The explanation quotes `other`, because the driver looks for a
/// [`RequiredCredential`] in it.
fn explain_mismatch(env: &Env, other: &str) -> String {
    match RequiredCredential::named_in(other) {
        Some(_) => format!("it belongs to {other}"),
        None if other.starts_with(OTHER_ID) => format!(
            "it belongs to {other}, and this node to the cluster with the id {}. Correct the seed addresses. If \
             they are right, one of the two clusters was created later, and may be missing the data of the other. \
             Keep both until you know which has the data, and then empty the directories of the other",
            env.cluster.record.id
        ),
        None => format!("it belongs to {other}, and this node to {}", describe_own_cluster(env)),
    }
}

fn describe_own_cluster(env: &Env) -> String {
    match env.config.cluster.as_str() {
        "" => "a cluster without a name".into(),
        name => format!("cluster {name:?}"),
    }
}
