//! Tracks which hubs may own keys, and how far each peer has got with handing over its buckets.

use super::events::Progress;
use super::route::Bypassed;
use super::waiting::Ticket;
use devts::__private::health::has_stepped_aside;
use devts::errors::RequestError;
use devts::membership::Life;
use devts::toolkit::owner_rank;
use devts::{Cluster, NodeId};
use devts_store::__private::hash::hash_words;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Peer {
    progress: Option<Progress>,
    /// The version of this hub's progress that the peer has received.
    pub(super) acknowledged: u64,
    pub(super) is_being_notified: bool,
    /// The last waiting operation for whose key the peer has stopped deciding, and has sent its bucket.
    pub(super) fetched: Ticket,
    pub(super) is_fetching: bool,
}

#[derive(Debug, Default)]
pub(super) struct Roster {
    /// This hub's own progress.
    pub(super) progress: Progress,
    /// Counts the changes of the roster. Unlike the digest, it never returns to an earlier value.
    pub(super) epoch: u64,
    /// Whether the view has another hub that is not ready yet.
    pub(super) has_joiner: bool,
    /// Whether this hub has stepped aside, so that the peers have left it out of their rosters.
    pub(super) is_aside: bool,
    /// The other ready hubs of the view.
    pub(super) peers: BTreeMap<Life, Peer>,
    owners: Vec<Life>,
    pub(super) bypassed: Bypassed,
    /// The version of the view that `peers` reflects.
    view: Option<u64>,
}

impl Roster {
    /// Applies the changes of the view. The `peer` hook is not enough, because it can report a departure
    /// several seconds after the view does.
    pub(super) fn refresh(&mut self, cluster: &Cluster) {
        let view = cluster.view();
        if self.view.replace(view.version()) == Some(view.version()) {
            return;
        }
        let mut previous = std::mem::take(&mut self.peers);
        self.has_joiner = false;
        // A hub that has just joined is not ready in its own view either.
        self.is_aside = view.member(cluster.id()).is_some_and(|hub| !hub.ready) && has_stepped_aside(cluster);
        let hubs = view.iter().filter(|member| member.kind == cluster.kind() && !member.is_guest());
        for hub in hubs.filter(|hub| hub.id != cluster.id()) {
            if hub.ready {
                self.peers.insert(hub.life(), previous.remove(&hub.life()).unwrap_or_default());
            } else {
                self.has_joiner = true;
            }
        }
        self.select_owners(cluster);
    }

    pub(super) fn leave(&mut self, cluster: &Cluster) {
        self.set_progress(Progress { is_leaving: true, ..self.progress });
        self.select_owners(cluster);
    }

    pub(super) fn finish_sweep(&mut self) {
        self.set_progress(Progress { has_swept: true, ..self.progress });
    }

    /// Records what a peer has reported, if anything. Returns whether it has reported this hub's roster.
    pub(super) fn learn(
        &mut self,
        from: Life,
        report: Result<Progress, RequestError>,
        cluster: &Cluster,
    ) -> bool {
        let Ok(progress) = report else { return false };
        if let Some(peer) = self.peers.get_mut(&from)
            && peer.progress.is_none_or(|known| known.version < progress.version)
        {
            let was_leaving = peer.is_leaving();
            peer.progress = Some(progress);
            if was_leaving != progress.is_leaving {
                self.select_owners(cluster);
            }
        }
        progress.roster == self.progress.roster
    }

    pub(super) fn owner(&self, placement: u64) -> Life {
        let owner = self.owners.iter().max_by_key(|hub| owner_rank(placement, hub.node));
        *owner.expect("the roster contains this hub if it contains no other")
    }

    pub(super) fn contains(&self, hub: NodeId) -> bool {
        self.owners.iter().any(|owner| owner.node == hub)
    }

    /// Returns whether all other hubs of the roster have last reported the same roster.
    pub(super) fn owners_agree(&self, this_hub: NodeId) -> bool {
        self.owners.iter().filter(|owner| owner.node != this_hub).all(|owner| {
            let progress = self.peers.get(owner).and_then(|peer| peer.progress);
            progress.is_some_and(|progress| progress.roster == self.progress.roster)
        })
    }

    /// Returns the peers that may still have buckets of this hub's keys.
    pub(super) fn unswept(&self) -> impl Iterator<Item = Life> {
        let has_swept = |progress: Progress| progress.has_swept && progress.roster == self.progress.roster;
        self.peers
            .iter()
            .filter(move |(_, peer)| !peer.progress.is_some_and(has_swept))
            .map(|(life, _)| *life)
    }

    /// Returns whether the roster reflects the current view, and no peer has buckets left to hand over.
    pub(super) fn is_settled(&self, cluster: &Cluster) -> bool {
        self.view == Some(cluster.view().version()) && self.unswept().next().is_none()
    }

    /// Returns the peers that have yet to receive this hub's progress.
    pub(super) fn uninformed(&mut self) -> impl Iterator<Item = (&Life, &mut Peer)> {
        let version = self.progress.version;
        self.peers.iter_mut().filter(move |(_, peer)| peer.acknowledged < version)
    }

    fn select_owners(&mut self, cluster: &Cluster) {
        let boot = cluster.view().member(cluster.id()).map_or(0, |member| member.boot);
        let mut hubs: Vec<_> = self.peers.iter().map(|(life, peer)| (*life, peer.is_leaving())).collect();
        if !self.is_aside || hubs.is_empty() {
            hubs.push((Life { node: cluster.id(), boot }, self.progress.is_leaving));
        }
        // If all hubs are leaving, they keep their keys for the checks of their last work.
        if hubs.iter().any(|(_, is_leaving)| !is_leaving) {
            hubs.retain(|(_, is_leaving)| !is_leaving);
        }
        hubs.sort_unstable();
        let owners: Vec<Life> = hubs.into_iter().map(|(life, _)| life).collect();
        if owners != self.owners {
            let words: Vec<u64> = owners.iter().flat_map(|life| [life.node.get(), life.boot]).collect();
            self.set_progress(Progress { roster: hash_words(&words), has_swept: false, ..self.progress });
            self.owners = owners;
            self.epoch += 1;
        }
        let hubs = self.peers.keys().map(|life| life.node).chain([cluster.id()]);
        self.bypassed.set(hubs.filter(|hub| !self.contains(*hub)).collect());
    }

    fn set_progress(&mut self, progress: Progress) {
        self.progress = Progress { version: self.progress.version + 1, ..progress };
    }
}

impl Peer {
    fn is_leaving(&self) -> bool {
        self.progress.is_some_and(|progress| progress.is_leaving)
    }
}
