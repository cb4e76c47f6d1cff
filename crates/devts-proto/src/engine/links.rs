//! The life of a link: dialled or accepted, greeted, in use, closed. Each step asks the parts of the engine in the order that matters.

use super::Stage::Member;
use super::detector::view_sync;
use super::env::Closed;
use super::env::link::{ConnectionId, DialPurpose, Link, Phase};
use super::events::credit;
use super::join::handshake::{SHORT_LIVED, wins_over};
use super::join::{Prospect, Welcome, dial_back, duplicate_id, founding, handshake};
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
    /// A dialled stream is open.
    pub fn handle_link_up(&mut self, now: Instant, link: LinkId) {
        self.set_now(now);
        self.join.seed_led_somewhere(&self.env, link);
        self.join.send_hello(&mut self.env, link);
    }

    /// A dialled stream leads to this address, which reports about seed addresses then name. A joiner dials a seed address once more after each new one.
    /// Must precede [`Engine::handle_link_up`].
    pub fn handle_dialled_address(&mut self, link: LinkId, address: SocketAddr) {
        if let Some(link) = self.env.links.get_mut(&link) {
            link.remote = Some(address);
        }
    }

    /// Accepts a stream, and returns its id. The peer must greet in time.
    pub fn handle_accepted(&mut self, now: Instant, from: SocketAddr) -> LinkId {
        self.set_now(now);
        let link = self.env.open_link(None, Phase::Handshake);
        link.remote = Some(from);
        link.id
    }

    /// The peer of a link has proved a certificate with these names. Must precede the first bytes of the peer.
    pub fn handle_certificate(&mut self, link: LinkId, names: Vec<String>) {
        if let Some(link) = self.env.links.get_mut(&link) {
            link.names = names;
        }
    }

    /// A dial failed.
    pub fn handle_dial_failed(&mut self, now: Instant, link: LinkId, why: DialFailure) {
        self.set_now(now);
        let Some(failed) = self.env.links.remove(&link) else { return };
        self.dial_failed(&failed, why);
        self.settle();
    }

    /// The stream ended or was reset.
    pub fn handle_link_down(&mut self, now: Instant, link: LinkId) {
        self.set_now(now);
        self.env.lose(link);
        self.settle();
    }

    /// A dialled link leads to another cluster, which its key shows before the handshake of devts. The driver has closed
    /// the link. A joiner that no other seed address helps gets `text` in [`Output::Refused`].
    pub fn handle_other_cluster(&mut self, now: Instant, id: LinkId, text: &str) {
        self.set_now(now);
        self.env.counters.refused += 1;
        if dial_back::dial_back_answered(&mut self.env, id, None) {
            return self.settle();
        }
        if self.env.stage_is_joining() {
            let report = Output::Refused { refusal: Refusal::NotThatNode, text: text.into() };
            self.join.seed_is_dead_end(&mut self.env, id, report);
        }
        self.handle_link_down(now, id);
    }

    fn dial_failed(&mut self, link: &Link, why: DialFailure) {
        match link.purpose {
            Some(DialPurpose::Seed(seed)) => {
                if why == DialFailure::Known {
                    self.join.seed_answered(seed, Prospect::Linked);
                }
                self.join.seed_ended(&mut self.env, seed, why);
            }
            Some(DialPurpose::Member(node)) => self.member_dial_failed(node, why),
            Some(DialPurpose::NewerDuplicate(address)) => {
                duplicate_id::yield_to_newer(&mut self.env, address)
            }
            Some(DialPurpose::Duplicate { at, tries }) => {
                self.join.duplicate_is_silent(&mut self.env, at, tries, why)
            }
            Some(DialPurpose::DialBack { node, tries }) => {
                dial_back::dial_back_failed(&mut self.env, node, tries, why)
            }
            Some(DialPurpose::Vote | DialPurpose::SeenAt(_)) | None => {}
        }
    }

    /// Lets the consequences of closed links follow.
    pub(super) fn settle(&mut self) {
        while let Some(Closed { link, last, lost }) = self.env.closed.pop_front() {
            if link.relayed && !lost {
                self.relay.close_tunnel(&mut self.env, link.id, &last);
            }
            self.link_closed(link, lost);
        }
    }

    /// A link is closed. `lost` if this end did not close it.
    pub(super) fn link_closed(&mut self, link: Link, lost: bool) {
        let now = self.env.now;
        self.join.arriving.remove(&link.id);
        self.events.tree.detach_receivers(&self.env, &link);
        self.events.reassign_repairs(&mut self.env, link.id);
        self.events.replace_parent(&mut self.env, link.id);
        self.events.recount_receivers(&mut self.env);
        // A sponsor that leaves before its welcome is whole has not answered.
        if !link.is_active() || self.env.stage_is_joining() {
            if let Some(DialPurpose::Seed(seed)) = link.purpose
                && (link.is_active() || (lost && link.peer().is_some()))
            {
                self.join.seed_answered(seed, Prospect::Open);
            }
            self.dial_failed(&link, DialFailure::Unreachable);
        }
        let Some(life) = link.peer() else { return };
        let Some(peer) = self.env.peers.get_mut(&life.node).filter(|peer| peer.life == life) else { return };
        peer.note_sent(link.flow.cursors.get(&self.env.members.me().life));
        if peer.link != Some(link.id) {
            return;
        }
        peer.link = None;
        let refuses = peer.refuses;
        // The next frame must arrive soon, or over another path.
        peer.set_relaxed(now, false);
        if lost && !link.relayed {
            peer.direct_link.closed();
        }
        peer.session.unlinked();
        handshake::close_drained(&mut self.env, life);
        if (lost && link.relayed) || refuses {
            self.relay.path_lost(&mut self.env, life.node);
        } else if lost {
            self.redial_after_loss(life.node, now.since(link.since) < SHORT_LIVED);
        }
    }

    /// The peer identifies itself.
    pub(super) fn on_hello(&mut self, id: LinkId, hello: Hello) {
        let dialled = self.env.links.get(&id).is_some_and(|link| link.dialled);
        if !self.relay.is_expected_remote(id, hello.life, hello.dial) {
            return self.env.close_misbehaving(id, "the tunnel leads to another node");
        }
        if !self.join.refuses_other_id(&mut self.env, id, &hello)
            && !self.join.answers_question(&mut self.env, id, &hello, dialled)
            && !self.turns_away(id, &hello, dialled)
        {
            self.join.identified(&mut self.env, id, hello, dialled);
        }
    }

    /// Whether the peer is refused, or this link is not needed. Then it is closed.
    fn turns_away(&mut self, id: LinkId, hello: &Hello, dialled: bool) -> bool {
        if !dialled && let Some(at) = duplicate_id::sponsor_for_newer(&self.env, hello) {
            handshake::turn_away(&mut self.env, id, Refusal::Elsewhere, Some(at));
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
        if !self.detector.check_return(&self.env, id, hello.life) {
            self.env.members.set_address_of(hello.life, hello.revision, hello.address); // or it would be looked for where it was
            handshake::refuse(&mut self.env, id, Refusal::Unsteady);
            return true;
        }
        if !dialled && handshake::prefers_existing_link(&self.env, id, hello) {
            handshake::refuse(&mut self.env, id, Refusal::Duplicate);
            return true;
        }
        if dialled
            && self.env.stage_is_joining()
            && handshake::boot_is_used(&self.env, id, hello.highest_boot)
        {
            self.raise_boot(id, hello.highest_boot);
            return true;
        }
        if !dialled && self.env.stage_is_joining() {
            self.join.meet_joiner(&mut self.env, id, hello);
            return true;
        }
        let refuses_joiners = self.env.members.me().is_guest()
            || (self.join.refuses_joiners && !founding::completes_majority(&self.env, &hello.kind));
        if !dialled && hello.joining && refuses_joiners {
            handshake::refuse(&mut self.env, id, Refusal::Leaving);
            return true;
        }
        if self.join.close_redundant_seed_link(&mut self.env, id, hello.life) {
            return true;
        }
        if dialled && paths::has_healthy_link(&self.env, id, hello.life) {
            self.env.close(id, CloseReason::Duplicate);
            return true;
        }
        false
    }

    /// The peer refuses this node.
    pub(super) fn on_refuse(
        &mut self,
        id: LinkId,
        refusal: Refusal,
        (oldest, newest): (u16, u16),
        mut text: String,
        at: Option<SocketAddr>,
    ) {
        if at.is_some() != matches!(refusal, Refusal::Superseded | Refusal::Elsewhere) {
            return self.env.close_misbehaving(id, "an address belongs to two refusals");
        }
        self.env.counters.refused += 1;
        if refusal == Refusal::Version {
            text = format!(
                "the other end speaks {oldest} to {newest}, and this node {MIN_VERSION} to {MAX_VERSION}"
            );
        }
        if dial_back::dial_back_refused(&mut self.env, id, refusal)
            || self.join.duplicate_refused(&mut self.env, id, refusal, at)
        {
            return;
        }
        let Some(link) = self.env.links.get(&id) else { return };
        let purpose = link.purpose;
        let has_joined_meanwhile = link.greeted_as_joiner && self.env.stage == Member;
        match refusal {
            // The peer protects another process with this id from a joiner. It is greeted again as a member, and then knows the newer one.
            Refusal::Superseded if has_joined_meanwhile => {}
            Refusal::Superseded if self.join.looks_for_protected(&mut self.env, id, at) => return,
            Refusal::ClusterFull | Refusal::Version | Refusal::Superseded => {
                match at {
                    Some(address) => self.join.on_newer_process(&mut self.env, address),
                    None => self.env.out.push_back(Output::Refused { refusal, text }),
                }
                if self.env.stage_is_joining() {
                    // A cluster answered, so this node must not found another one.
                    self.env.stage = Stage::Joining { must_join: true };
                }
            }
            Refusal::Elsewhere => {
                if let Some((DialPurpose::Seed(seed), at)) = purpose.zip(at) {
                    self.join.seed_redirects(&mut self.env, seed, at);
                }
            }
            Refusal::Unsteady => {
                if let Some(DialPurpose::Member(node)) = purpose {
                    self.detector.probe_answered(&self.env, id, node);
                }
                self.join.report_refusal(&mut self.env, refusal, text);
            }
            Refusal::IdMismatch | Refusal::NotAdmitted => {
                self.join.on_unwelcome(&mut self.env, id, refusal, text)
            }
            Refusal::Leaving => {}
            Refusal::SelfConnect | Refusal::Duplicate => {
                if let Some(DialPurpose::Seed(seed)) = purpose {
                    self.join.seed_answered(seed, Prospect::Linked);
                }
            }
            Refusal::NotThatNode => {
                return self.join.leads_to_other_cluster(&mut self.env, id, &text);
            }
        }
        self.env.close(id, CloseReason::Refused(refusal));
    }

    /// Makes this the active link to its peer. Returns `false` if a better one exists and this one was closed.
    pub(super) fn activate(&mut self, id: LinkId, life: Life) -> bool {
        let link = &self.env.links[&id];
        let (connection, replaces) = (link.connection.expect("a greeted link has one"), link.replaces);
        let new = (link.relayed, connection);
        let old =
            self.env.link_to(life.node).filter(|old| *old != id).and_then(|old| self.env.links.get(&old));
        // The peer closed this link before it opened the other one, which is only seen now.
        let late = old.is_some_and(|old| [old.replaces, old.accepted_beside].contains(&Some(connection)));
        if let Some((old, other)) = old.and_then(|old| Some((old.id, (old.relayed, old.connection?)))) {
            if late || (replaces != Some(other.1) && !wins_over(new, other)) {
                self.env.close(id, CloseReason::Duplicate);
                return false;
            }
            handshake::drain(&mut self.env, old);
            forward::move_queue(&mut self.env, old, id);
        }
        self.begin_use(id, life, connection);
        true
    }

    fn begin_use(&mut self, id: LinkId, life: Life, connection: ConnectionId) {
        let link = self.env.links.get_mut(&id).expect("found above");
        link.phase = Phase::Active(life);
        link.has_payload = true; // tunnels may wait for it
        self.env.counters.links_up += 1;
        let (purpose, relayed) = (link.purpose, link.relayed);
        let peer = self.env.peers.get_mut(&life.node).expect("the caller admitted it");
        peer.link = Some(id);
        peer.last_link = Some(connection);
        if !peer.refuses {
            peer.linked(self.env.now, relayed, self.env.config.redial.0);
        }
        peer.session.unlinked(); // until the peer has resumed it here
        if let Some(DialPurpose::Seed(seed)) = purpose {
            self.join.seed_reached(&mut self.env, seed, life.node);
        }
        self.relay.path_found(&mut self.env, life.node);
        dial_back::dial_back_if_asked(&mut self.env, id);
    }

    /// The peer of a link sends its `Resume`, so it admits this node. Until then a member that had refused this node counted as silent.
    pub(super) fn admitted_by_peer(&mut self, id: LinkId) {
        let Some((link, life)) = self.env.links.get_mut(&id).and_then(Link::with_peer) else { return };
        let relayed = link.relayed;
        if let Some(peer) = self.env.peers.get_mut(&life.node).filter(|peer| peer.refuses) {
            peer.refuses = false;
            peer.linked(self.env.now, relayed, self.env.config.redial.0);
            self.member_returned(life);
        }
    }

    /// Both ends of a new link exchange everything that must be known before other frames.
    /// A sponsor welcomes its joiner, which knows nobody before that and ignores reports.
    pub(super) fn sync_new_link(&mut self, id: LinkId, welcome: Option<Welcome>) {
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
        let keepers: Vec<NodeId> = self.env.members.keepers().collect();
        if !keepers.is_empty() {
            link.push_hint(&Hint::KeepData(keepers));
        }
        credit::initial_credit(&mut self.env, id);
        if needs_all {
            view_sync::send_view(&mut self.env, id);
        }
        let (remembered, last) = match welcome {
            Some(Welcome { baseline, donors, remembered }) => {
                self.events.tell_ages(&mut self.env, id, baseline.iter().map(|(origin, _)| *origin));
                (remembered, Some(Frame::Welcome { baseline, donors, last: true }))
            }
            None => (self.detector.failed_meanwhile(&self.env, life.node), None),
        };
        self.events.tell_ages(&mut self.env, id, remembered.iter().map(|claim| claim.life));
        let remembered = (!remembered.is_empty()).then_some(Frame::Remembered(remembered));
        for frame in remembered.into_iter().chain(last) {
            self.env.send_frame(id, &frame);
        }
        let since = view_sync::resend_from(&self.env);
        if needs_all {
            view_sync::send_standing_reports(&mut self.env, &mut self.detector, id, since);
        } else {
            view_sync::send_recent_reports(&mut self.env, &mut self.detector, id, since);
            view_sync::schedule_view_check(&mut self.env, id);
        }
        let direct = (life, self.events.history.position(life));
        self.env.send_frame(id, &Frame::Have(alloc::vec![direct]));
        let have = self.events.advertised(&self.env).filter(|(origin, _)| *origin != life).collect();
        self.env.send_frame(id, &Frame::Have(have));
        self.events.repeat_questions(&mut self.env, id, life.node);
        credit::send_credit(&mut self.env, id);
        self.events.origin_linked(&mut self.env, id, life);
        self.events.update_window(&mut self.env);
    }
}
