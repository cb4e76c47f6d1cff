//! Completes the record of a cluster that had data before it had an id: after an upgrade from 0.1.6, or
//! after a cluster on loopback has got a key.

use super::env::Env;
use super::env::link::Link;
use super::{Engine, Stage};
use crate::claim::Claim;
use crate::cluster_record::{ClusterId, IdState, KindState};
use crate::member::State;
use crate::sorted::SortedSet;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// The kinds of stores start with this. A store of 0.1.6 does not announce that it keeps data.
const STORE: &str = "raft-store";
/// For how long the members must agree on a provisional id, so that a lower one has time to arrive.
const AGREEMENT_TIME: Duration = Duration::from_secs(10);
/// For how long a seed address that leads to no member may be that of an instance behind a partition. After
/// that it counts as outdated.
const SILENT_SEED_TIME: Duration = Duration::from_secs(3600);

/// The progress towards the agreement on a provisional id.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// When this node first had such an id as a member.
    started_at: Option<Instant>,
    /// The id that all members have, and since when.
    unanimous: Option<(ClusterId, Instant)>,
}

impl Engine {
    /// Records the kinds that members of 0.1.6 have, and makes a provisional id final once all members agree
    /// on it. Call it after the view has changed, and about once a second.
    #[doc(hidden)]
    pub fn review_upgrade(&mut self, now: Instant) {
        if self.env.stage != Stage::Member {
            return;
        }
        self.record_kinds_of_0_1_6();
        let id = self.env.cluster.record.id;
        if id.state != IdState::Provisional || self.env.members.me().is_guest() {
            return;
        }
        let started_at = *self.agreement.started_at.get_or_insert(now);
        let has_all_seeds = now >= started_at + SILENT_SEED_TIME || self.join.are_seeds_linked(&self.env);
        let unanimous = self.agreement.unanimous.take().filter(|(agreed, _)| *agreed == id);
        if has_all_seeds && is_view_complete(&self.env) && do_peers_agree(&self.env) {
            let (_, since) = *self.agreement.unanimous.insert(unanimous.unwrap_or((id, now)));
            if now >= since + AGREEMENT_TIME {
                self.env.advance_record(IdState::Agreed, Vec::new());
                self.settle();
            }
        }
    }

    /// Returns whether a member of this node's kind may run 0.1.6, and so have data that it has not recorded.
    /// That is settled once there is a link to the member, or once it has failed.
    #[doc(hidden)]
    pub fn may_have_unrecorded_peer(&self) -> bool {
        let Env { members, cluster, .. } = &self.env;
        let mut peers = members.others().filter(|claim| claim.ready && claim.kind == members.me().kind);
        cluster.record.id.state == IdState::Provisional
            && peers.any(|claim| self.env.link_to(claim.life.node).is_none())
    }

    /// Members of 0.1.6 cannot record their kinds themselves, and may be down when their data is looked for.
    fn record_kinds_of_0_1_6(&mut self) {
        let Env { links, members, cluster, .. } = &self.env;
        let old_links = links.values().filter(|link| link.cluster.is_none() && !link.is_guest);
        let old_peers = Vec::from_iter(old_links.filter_map(Link::active_peer));
        if old_peers.is_empty() {
            return;
        }
        let record = &cluster.record;
        let persistent = SortedSet::from_iter(members.persistent_nodes());
        let keeps_data =
            |claim: &&Claim| claim.kind.starts_with(STORE) || persistent.contains(&claim.life.node);
        let running = old_peers.iter().filter_map(|life| members.alive(life.node)).filter(|claim| {
            claim.ready && matches!(record.state_of(&claim.kind), None | Some(KindState::Requested))
        });
        // The release of a departed node is unknown. If its kind is not recorded, assume that it had data.
        let departed = members.known().filter(|known| known.state != State::Alive).map(|known| &known.claim);
        let unrecorded = departed.filter(|claim| record.state_of(&claim.kind).is_none());
        let founded = running.chain(unrecorded).filter(keeps_data);
        let kinds = founded.map(|claim| record.entry_for(&claim.kind, KindState::Founded)).collect();
        self.env.merge_record(ClusterId::default(), kinds);
    }
}

/// Returns whether the expected instances are in the view, and no other one may be behind a partition.
fn is_view_complete(env: &Env) -> bool {
    let members = env.members.view().filter(|claim| !claim.is_guest());
    let instances = SortedSet::from_iter(members.map(|claim| claim.address));
    let mut failed = env.members.down().map(|known| &known.claim).filter(|claim| !claim.is_guest());
    instances.len() >= env.config.expect && failed.all(|claim| instances.contains(&claim.address))
}

/// Beyond a full mesh, a node's neighbours stand for all members, because each passes a lower id on.
fn do_peers_agree(env: &Env) -> bool {
    let mut members = env.members.others().filter(|claim| !claim.is_guest());
    members.all(|claim| match env.link_to(claim.life.node) {
        Some(link) => env.links[&link].cluster == Some(env.cluster.record.id),
        None => !env.is_mesh(),
    })
}
