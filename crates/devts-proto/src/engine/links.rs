//! The lifecycle of a link: dial or accept, handshake, activation and close.
//!
//! Each step calls the components of the engine in the required order.

use super::Stage::Member;
use super::detector::view_sync;
use super::env::ClosedLink;
use super::env::link::{ConnectionId, DialPurpose, Link, Phase};
use super::events::credit;
use super::join::handshake::{LinkPriority, SHORT_LIVED_LINK};
use super::join::{SeedStatus, Welcome, dial_back, duplicate_id, handshake};
use super::relay::{forward, paths};
use super::{CloseReason, DialFailure, Engine, Output, Refusal, Stage};
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::{Frame, Hello, Hint, MAX_VERSION, MIN_VERSION};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

impl Engine {
    /// Notifies the engine that a dialled stream is open.
    pub fn handle_link_up(&mut self, now: Instant, link: LinkId) {
        self.set_now(now);
        self.join.record_seed_address(&self.env, link);
        self.join.send_hello(&mut self.env, link);
    }

    /// Reports the address that a dial connected to. Must be called before [`Engine::handle_link_up`].
    ///
    /// The address is used in error reports about seeds. In addition, a joiner redials a seed each time the
    /// seed resolves to a new address.
    pub fn handle_dialled_address(&mut self, link: LinkId, address: SocketAddr) {
        if let Some(link) = self.env.links.get_mut(&link) {
            link.remote = Some(address);
        }
    }

    /// Registers an accepted stream and returns its link id. The peer must complete the handshake before the
    /// timeout.
    pub fn handle_accepted(&mut self, now: Instant, from: SocketAddr) -> LinkId {
        self.set_now(now);
        let link = self.env.open_link(None, Phase::Handshake);
        link.remote = Some(from);
        link.id
    }

    /// Reports the names in the peer's verified certificate. Must be called before any bytes from the peer
    /// are passed in.
    pub fn handle_certificate(&mut self, link: LinkId, names: Vec<String>) {
        if let Some(link) = self.env.links.get_mut(&link) {
            link.certificate_names = names;
        }
    }

    /// Notifies the engine that a dial failed.
    pub fn handle_dial_failed(&mut self, now: Instant, link: LinkId, why: DialFailure) {
        self.set_now(now);
        let Some(failed) = self.env.links.remove(&link) else { return };
        self.dial_failed(&failed, why);
        if why != DialFailure::Refused {
            self.repeat_first_redial(&failed);
        }
        self.settle();
    }

    /// Notifies the engine that a stream was closed or reset.
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.set_now(now);
        self.env.remove_lost_link(link);
        self.settle();
    }

    /// Notifies the engine that the driver closed a dialled link because the peer's key belongs to another
    /// cluster.
    ///
    /// If no other seed works, a joiner reports `text` in [`Output::Refused`].
    pub fn handle_other_cluster(&mut self, now: Instant, id: LinkId, text: &str) {
        self.set_now(now);
        self.env.counters.refused += 1;
        if dial_back::on_dial_back_response(&mut self.env, id, None) {
            return self.settle();
        }
        if self.env.is_joining() {
            let report = Output::Refused { refusal: Refusal::NotThatNode, text: text.into() };
            self.join.mark_seed_unusable(&mut self.env, id, report);
        }
        self.handle_link_down(now, id);
    }

    fn dial_failed(&mut self, link: &Link, why: DialFailure) {
        match link.purpose {
            Some(DialPurpose::Seed(seed)) => {
                if why == DialFailure::Known {
                    self.join.record_seed_result(seed, SeedStatus::Linked);
                }
                self.join.on_seed_link_closed(&mut self.env, seed, why);
            }
            // A tunnel that fails says nothing about whether the member's host refuses connections.
            Some(DialPurpose::Member(_)) if link.relayed => {}
            Some(DialPurpose::Member(node)) => self.member_dial_failed(node, why),
            Some(DialPurpose::NewerDuplicate(address)) => {
                duplicate_id::yield_to_newer(&mut self.env, address)
            }
            Some(DialPurpose::Duplicate { at, tries }) => {
                self.join.on_lookup_failed(&mut self.env, at, tries, why)
            }
            Some(DialPurpose::DialBack { node, tries }) => {
                dial_back::on_dial_back_failed(&mut self.env, node, tries, why)
            }
            Some(DialPurpose::Vote | DialPurpose::SeenAt(_)) | None => {}
        }
    }

    /// Cleans up after all closed links. Cleanup can close further links, which the same loop handles.
    pub(super) fn settle(&mut self) {
        while let Some(ClosedLink { link, last, lost }) = self.env.closed.pop_front() {
            if link.relayed && !lost {
                self.relay.close_tunnel(&mut self.env, link.id, &last);
            }
            self.link_closed(link, lost);
        }
    }

    /// Cleans up after a closed link. `lost` is true unless this node closed it.
    pub(super) fn link_closed(&mut self, link: Link, lost: bool) {
        let now = self.env.now;
        self.join.partial_welcomes.remove(&link.id);
        self.events.tree.detach_receivers(&self.env, &link);
        self.events.reassign_repairs(&mut self.env, link.id);
        self.events.replace_parent(&mut self.env, link.id);
        self.events.recount_receivers(&mut self.env);
        // If a member disconnects before it has finished admitting this node, the seed stays undecided. A
        // cluster exists there, so this node must retry instead of founding one.
        if !link.is_active() || self.env.is_joining() {
            if let Some(DialPurpose::Seed(seed)) = link.purpose
                && (link.is_active() || (lost && link.peer().is_some()))
            {
                self.join.record_seed_result(seed, SeedStatus::Undecided);
            }
            self.dial_failed(&link, DialFailure::Unreachable);
        }
        if lost {
            self.repeat_first_redial(&link);
        }
        let Some(life) = link.peer() else { return };
        let Some(peer) = self.env.peers.get_mut(&life.node).filter(|peer| peer.life == life) else { return };
        peer.record_sent(link.flow.cursors.get(&self.env.members.me().life));
        // The rest applies only to the peer's active link, not to a duplicate or draining one.
        if peer.link != Some(link.id) {
            return;
        }
        peer.link = None;
        let refuses = peer.has_refused_us;
        // From now on the normal timeout applies, so the peer must reconnect soon by some path.
        peer.set_relaxed(now, false);
        if lost && !link.relayed {
            peer.direct_link.closed();
        }
        peer.session.unlinked();
        handshake::close_drained(&mut self.env, life);
        if (lost && link.relayed) || refuses {
            self.relay.path_lost(&mut self.env, life.node);
        } else if lost {
            self.redial_after_loss(life.node, now.since(link.since) < SHORT_LIVED_LINK);
        }
    }

    /// Handles the peer's `Hello`.
    pub(super) fn on_hello(&mut self, id: LinkId, hello: Hello) {
        let dialled = self.env.links.get(&id).is_some_and(|link| link.dialled);
        if !self.relay.is_expected_remote(id, hello.life, hello.dial) {
            return self.env.close_misbehaving(id, "the tunnel leads to another node");
        }
        if !self.join.refuse_if_id_mismatch(&mut self.env, id, &hello)
            && !self.join.handle_special_hello(&mut self.env, id, &hello, dialled)
            && !self.refuse_if_needed(id, &hello, dialled)
        {
            self.join.accept_hello(&mut self.env, id, hello, dialled);
        }
    }

    /// Closes the link and returns `true` if the peer must be refused or the link is redundant.
    fn refuse_if_needed(&mut self, id: LinkId, hello: &Hello, dialled: bool) -> bool {
        if !dialled && let Some(at) = duplicate_id::sponsor_for_newer(&self.env, hello) {
            handshake::refuse_with_address(&mut self.env, id, Refusal::Elsewhere, Some(at));
            return true;
        }
        match handshake::reason_to_refuse(&self.env, hello, dialled) {
            Some(Refusal::Superseded) => {
                self.join.refuse_older_process(&mut self.env, id, hello.life, hello.address);
                return true;
            }
            Some(refusal) => {
                handshake::refuse(&mut self.env, id, refusal);
                return true;
            }
            None => {}
        }
        if !self.detector.check_readmission(&self.env, id, hello.life) {
            // Keep the address current, or probes of the damped member would go to its old address.
            self.env.members.set_address_of(hello.life, hello.revision, hello.address);
            handshake::refuse(&mut self.env, id, Refusal::Unsteady);
            return true;
        }
        if !dialled && handshake::prefers_existing_link(&self.env, id, hello) {
            handshake::refuse(&mut self.env, id, Refusal::Duplicate);
            return true;
        }
        if dialled && self.env.is_joining() && handshake::boot_is_used(&self.env, id, hello.highest_boot) {
            self.raise_boot(id, hello.highest_boot);
            return true;
        }
        if !dialled && self.env.is_joining() {
            self.join.on_hello_while_joining(&mut self.env, id, hello);
            return true;
        }
        let refuses_joiners =
            self.env.members.me().is_guest() || !self.join.admits.includes(&self.env, hello);
        if !dialled && hello.joining && refuses_joiners {
            handshake::refuse(&mut self.env, id, Refusal::Leaving);
            return true;
        }
        if self.join.close_redundant_seed_link(&mut self.env, id, hello.life) {
            return true;
        }
        if dialled && paths::is_redundant_tunnel(&self.env, id, hello.life) {
            self.env.close(id, CloseReason::Duplicate);
            return true;
        }
        false
    }

    /// Handles a `Refuse` frame from the peer.
    pub(super) fn on_refuse(
        &mut self,
        id: LinkId,
        refusal: Refusal,
        (oldest, newest): (u16, u16),
        mut text: String,
        at: Option<SocketAddr>,
    ) {
        if at.is_some() != matches!(refusal, Refusal::Superseded | Refusal::Elsewhere) {
            return self.env.close_misbehaving(id, "sent a refusal with a missing or unexpected address");
        }
        self.env.counters.refused += 1;
        if refusal == Refusal::Version {
            text = format!(
                "the other end speaks {oldest} to {newest}, and this node {MIN_VERSION} to {MAX_VERSION}"
            );
        }
        if dial_back::on_dial_back_refused(&mut self.env, id, refusal)
            || self.join.on_lookup_refused(&mut self.env, id, refusal, at)
        {
            return;
        }
        let Some(link) = self.env.links.get(&id) else { return };
        let purpose = link.purpose;
        let has_joined_meanwhile = link.sent_hello_as_joiner && self.env.stage == Member;
        match refusal {
            // The refusal keeps joiners from displacing another process with this id, but this node has since
            // joined through another member. The next `Hello` identifies this node as a member, and the newer
            // process then wins.
            Refusal::Superseded if has_joined_meanwhile => {}
            Refusal::Superseded if self.join.start_protected_lookup(&mut self.env, id, at) => return,
            Refusal::ClusterFull | Refusal::Version | Refusal::Superseded => {
                match at {
                    Some(address) => self.join.on_newer_process(&mut self.env, address),
                    None => self.env.out.push_back(Output::Refused { refusal, text }),
                }
                if self.env.is_joining() {
                    // A cluster exists, so this node must not found a second one.
                    self.env.stage = Stage::Joining { must_join: true };
                }
            }
            Refusal::Elsewhere => {
                if let Some((DialPurpose::Seed(seed), at)) = purpose.zip(at) {
                    self.join.follow_redirect(&mut self.env, seed, at);
                }
            }
            Refusal::Unsteady => {
                if let Some(DialPurpose::Member(node)) = purpose {
                    self.detector.on_probe_response(&self.env, id, node);
                }
                self.join.report_refusal(&mut self.env, refusal, text);
            }
            Refusal::IdMismatch | Refusal::NotAdmitted => {
                self.join.on_not_admitted(&mut self.env, id, refusal, text)
            }
            Refusal::Leaving => {}
            Refusal::SelfConnect | Refusal::Duplicate => {
                if let Some(DialPurpose::Seed(seed)) = purpose {
                    self.join.record_seed_result(seed, SeedStatus::Linked);
                }
            }
            Refusal::NotThatNode => {
                return self.join.close_link_to_other_cluster(&mut self.env, id, &text);
            }
        }
        self.env.close(id, CloseReason::Refused(refusal));
    }

    /// Makes this the active link to its peer. If a better link exists, closes this one and returns `false`.
    pub(super) fn activate(&mut self, id: LinkId, life: Life) -> bool {
        let link = &self.env.links[&id];
        let connection = link.connection.expect("a link has a connection id after the Hello");
        let replaces = link.replaces;
        let new = LinkPriority { relayed: link.relayed, connection };
        let old =
            self.env.link_to(life.node).filter(|old| *old != id).and_then(|old| self.env.links.get(&old));
        // Handshakes can complete out of order. If the existing link names this one as its predecessor, the
        // peer has already abandoned this one.
        let late = old.is_some_and(|old| [old.replaces, old.acceptor_last_link].contains(&Some(connection)));
        let priority =
            |link: &Link| Some(LinkPriority { relayed: link.relayed, connection: link.connection? });
        if let Some((old, other)) = old.and_then(|old| Some((old.id, priority(old)?))) {
            if late || (replaces != Some(other.connection) && !new.wins_over(other)) {
                self.env.close(id, CloseReason::Duplicate);
                return false;
            }
            handshake::drain(&mut self.env, old);
            forward::move_queue(&mut self.env, old, id);
        }
        self.make_active(id, life, connection);
        true
    }

    fn make_active(&mut self, id: LinkId, life: Life, connection: ConnectionId) {
        let link = self.env.links.get_mut(&id).expect("the entry was looked up above");
        link.phase = Phase::Active(life);
        // Tunnel frames may already be waiting for this link.
        link.has_payload = true;
        self.env.counters.links_up += 1;
        let purpose = link.purpose;
        let relayed = link.relayed;
        let peer = self.env.peers.get_mut(&life.node).expect("the caller has admitted the peer");
        peer.link = Some(id);
        peer.last_link = Some(connection);
        if !peer.has_refused_us {
            peer.linked(self.env.now, relayed, self.env.config.redial.0);
        }
        // No calls may flow until the peer has resumed the session on this link.
        peer.session.unlinked();
        if let Some(DialPurpose::Seed(seed)) = purpose {
            self.join.on_seed_reached(&mut self.env, seed, life.node);
        }
        self.relay.path_found(&mut self.env, life.node);
        dial_back::dial_back_if_requested(&mut self.env, &self.join, id);
    }

    /// Handles a peer's `Resume` as proof that the peer accepts this node. If the peer had refused this node
    /// before, its frames count as a sign of life again from now on.
    pub(super) fn admitted_by_peer(&mut self, id: LinkId) {
        let Some((link, life)) = self.env.links.get_mut(&id).and_then(Link::with_peer) else { return };
        let relayed = link.relayed;
        if let Some(peer) = self.env.peers.get_mut(&life.node).filter(|peer| peer.has_refused_us) {
            peer.has_refused_us = false;
            peer.linked(self.env.now, relayed, self.env.config.redial.0);
            self.member_returned(life);
        }
    }

    /// Sends the initial state on a new link: schemas, membership, reports, positions and credit.
    ///
    /// The order matters. A joiner ignores failure detector reports until it has the view and the `Welcome`
    /// frame. The ages of departed processes must precede the positions and membership claims of those
    /// processes.
    pub(super) fn sync_new_link(&mut self, id: LinkId, welcome: Option<Welcome>) {
        // A joiner sends this state later, once it has become a member.
        if self.env.stage != Member {
            return;
        }
        let Some((link, life)) = self.env.links.get_mut(&id).and_then(Link::with_peer) else { return };
        if core::mem::replace(&mut link.flow.synced, true) {
            return;
        }
        let needs_all = welcome.is_some() || self.env.neighbours.is_mesh();
        for (of, shape) in &self.rpc.shapes {
            link.push_hint(&Hint::Shape { of: of.clone(), shape: shape.clone() });
        }
        link.relayed_changes = self.relayed_shapes.changes;
        let persistent: Vec<NodeId> = self.env.members.persistent_nodes().collect();
        if !persistent.is_empty() {
            link.push_hint(&Hint::KeepData(persistent));
        }
        if self.events.is_ignored(life) {
            link.push_hint(&Hint::Ignores(true));
        }
        // A guest is no sponsor and has no state, and most guests leave within seconds.
        if welcome.is_some() && self.env.members.alive(life.node).is_none_or(|joiner| !joiner.is_guest()) {
            self.events.emitters.send(link);
        }
        credit::initial_credit(&mut self.env, id);
        if needs_all {
            view_sync::send_view(&mut self.env, id);
        }
        let (remembered, last) = match welcome {
            Some(Welcome { baseline, donors, remembered }) => {
                self.events.send_ages(&mut self.env, id, baseline.iter().map(|(origin, _)| *origin));
                (remembered, Some(Frame::Welcome { baseline, donors, last: true }))
            }
            None => (self.detector.take_failures_missed_by(&self.env, life.node), None),
        };
        self.events.send_ages(&mut self.env, id, remembered.iter().map(|claim| claim.life));
        let remembered = (!remembered.is_empty()).then_some(Frame::Remembered(remembered));
        for frame in remembered.into_iter().chain(last) {
            self.env.send_frame(id, &frame);
        }
        let since = view_sync::resend_from(&self.env);
        if needs_all {
            view_sync::send_current_reports(&mut self.env, &mut self.detector, id, since);
        } else {
            view_sync::send_recent_reports(&mut self.env, &mut self.detector, id, since);
            view_sync::schedule_view_check(&mut self.env, id);
        }
        // The position in the peer's own events is always sent, even if it is 0, since the peer does not
        // start sending its events without it.
        let direct = (life, self.events.history.position(life));
        self.env.send_frame(id, &Frame::Have(alloc::vec![direct]));
        let have = self.events.advertised(&self.env).filter(|(origin, _)| *origin != life).collect();
        self.env.send_frame(id, &Frame::Have(have));
        self.events.repeat_queries(&mut self.env, id, life.node);
        credit::send_credit(&mut self.env, id);
        self.events.on_origin_linked(&mut self.env, id, life);
        self.events.update_window(&mut self.env);
    }
}
