//! Membership: peers exchange their disk ids, a blank disk joins their store, and nodes that are gone are
//! forgotten.

use crate::raft::message::Hello;
use crate::raft::placement::Placement;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::known::peers_in_view;
use crate::server::life_cycle::phase::Phase;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use devts::NodeId;
use devts::membership::PeerEvent;

impl Server {
    pub(crate) fn on_peer(&mut self, event: PeerEvent, cx: &mut Cx) {
        let known = self.phase.known_mut();
        match event {
            PeerEvent::Joined(peer) => known.members.forget(peer.id),
            PeerEvent::Left(peer) => {
                known.members.mark_left(peer.id);
                self.on_peer_gone(peer.id, cx);
            }
            PeerEvent::Failed(peer) => {
                if let Some(disk) = known.members.last_disk(peer.id) {
                    known.upgrade.on_failure(disk, cx.now());
                }
                self.on_peer_gone(peer.id, cx);
            }
            _ => {}
        }
    }

    fn on_peer_gone(&mut self, node: NodeId, cx: &mut Cx) {
        let was_leader = self.phase.member_mut().is_some_and(|member| {
            member.proposals.on_peer_gone(node);
            member.campaign_if_leader_is_gone(node, &self.common, cx)
        });
        self.phase.known_mut().members.forget(node);
        // The first voter campaigns now instead of at the next tick. This follows `forget`, because a
        // pre-vote must not count the old leader as present.
        if was_leader && let Some(member) = self.phase.member_mut() {
            member.check_timer(&self.common, cx);
        }
        self.publish_leader(cx);
    }

    /// Handles a peer's `Hello`. If this node's disk is blank, it joins the peer's store.
    pub(crate) fn on_hello(&mut self, mut hello: Hello, placement: Placement, cx: &mut Cx) {
        match &self.phase {
            Phase::Closed(_) => return,
            _ if hello.disk == self.phase.known().me => return self.on_hello_of_copy(&hello, cx),
            Phase::Blank(_) if self.common.replacement.avoids(&hello.founders) => hello.serving_index = None,
            // Join only a store that has a quorum. One without may never recover, and this disk would be
            // bound to it for good.
            Phase::Blank(_) if hello.serving_index.is_some() => self.join_store(hello.founders.clone(), cx),
            Phase::Member(member)
                if hello.serving_index.is_some()
                    && member.should_yield_to(&hello.founders)
                    && !self.common.replacement.avoids(&hello.founders) =>
            {
                self.yield_to_store(hello.founders.clone(), cx);
            }
            Phase::Blank(_) | Phase::Member(_) => {}
        }
        self.phase.known_mut().comparisons.on_hello(hello.disk);
        let members = &mut self.phase.known_mut().members;
        let wants_response = hello.wants_response;
        members.set_placement(hello.disk, placement);
        members.record(cx.from(), cx.view().member(cx.from()), hello);
        if wants_response {
            self.send_hello(cx.from(), false, cx);
        }
        self.as_member(cx, |member, common, cx| {
            if member.should_start_first_election() {
                member.leadership.campaign_by(cx.now());
            }
            member.review_progress(common, cx);
            member.advance(common, cx)
        });
    }

    /// Periodically sends `Hello` to new peers, bootstraps the store, and adjusts its voters.
    pub(in crate::server) fn review_membership(&mut self, cx: &mut Cx) {
        if self.phase.closure().is_some() || !self.phase.known_mut().members.start_review(cx.now()) {
            return;
        }
        let others = peers_in_view(cx);
        self.phase.known_mut().members.retain_nodes(&others);
        let founders = self.phase.replica().map(Replica::founders).cloned().unwrap_or_default();
        for node in &others {
            // Keep sending until the peer has joined this store. A blank peer needs to learn about this store
            // or the other blank disks, and a peer of another store needs our applied index.
            if !self.phase.known().members.has_joined(*node, &founders) {
                self.send_hello(*node, true, cx);
            }
        }
        let missing = match self.phase.member_mut() {
            None => self.try_bootstrap(others.len() + 1, cx),
            Some(member) => {
                self.common.departure.track_successors(member, cx);
                member.known.members.retain_disks(&member.replica.voters(), member.known.me);
                member.missing_votes()
            }
        };
        let missing = self.interrupted_restore(cx).map(String::from).or(missing);
        self.phase.known_mut().members.report(missing, cx);
        let Some(member) = self.phase.member_mut() else { return };
        member.compare_stores(&self.common, cx);
        member.change_voters(cx);
        if others.is_empty() {
            member.lead_if_only_voter(cx.now());
        }
    }
}

impl Member {
    /// Returns whether this node is the founder and a quorum has joined. It then campaigns immediately,
    /// because a contested first election could take seconds.
    fn should_start_first_election(&self) -> bool {
        let present = self.present();
        self.replica.term() == 0
            && self.replica.founder() == self.known.me
            && self.replica.is_quorum(|disk| present.contains(&disk))
    }

    /// Returns a log message that names the missing voters, if there is no quorum without them.
    fn missing_votes(&self) -> Option<String> {
        let members = &self.known.members;
        let voters = self.replica.voters();
        let is_missing = |disk: &&DiskId| !self.is_voter_present(**disk);
        let missing: Vec<String> = voters
            .voters
            .union(&voters.new_voters)
            .filter(is_missing)
            .map(|disk| members.name(*disk))
            .collect();
        (!self.is_quorum_present()).then(|| {
            format!(
                "the store has no quorum: it needs more than half of its {} voters, and these are missing: {}. \
                 If these nodes are running, check the network and the seeds. Otherwise restart them with their \
                 existing directories. If those are lost, run `devts store recover`",
                voters.voters.len(),
                missing.join(", ")
            )
        })
    }
}
