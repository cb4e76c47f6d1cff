//! State shared by all components of the engine: the time, the view, links, peers and the output queue.
//!
//! This layer holds data and makes no protocol decisions. Each link and each peer is a single record, because
//! several components need it for every event and can then share one lookup. Data that only one component
//! needs, such as the failure history, is stored in that component.

pub(super) mod forward_queue;
pub(super) mod gossip;
pub(super) mod infos;
pub(super) mod link;
#[cfg(test)]
pub(super) mod linked;
pub(super) mod neighbours;
pub(super) mod peer;
mod peers;
pub(super) mod receivers;
mod record;

use super::{ChangeKind, CloseReason, Counters, MemberChange, Output, Stage, Target};
use crate::claim::Claim;
use crate::config::Config;
use crate::id::{Life, LinkId, NodeId};
use crate::member::{Health, Members, Rule, Tally};
use crate::rng::Rng;
use crate::sorted::SortedMap;
use crate::table::Table;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use gossip::Gossip;
use infos::InfoSchemas;
use link::{DialPurpose, Link, Phase};
use neighbours::Neighbours;
use peer::Peer;
use peers::Peers;
use record::OwnRecord;

/// The state that is passed to every component of the engine.
#[derive(Debug)]
pub(super) struct Env {
    pub(super) config: Config,
    pub(super) rng: Rng,
    /// The time of the last input.
    pub(super) now: Instant,
    pub(super) stage: Stage,
    /// The membership table and the view.
    pub(super) members: Members,
    pub(super) cluster: OwnRecord,
    pub(super) neighbours: Neighbours,
    pub(super) links: Table<LinkId, Link>,
    pub(super) peers: Peers,
    /// Unconsumed event and call bytes from nodes whose peer record has been removed.
    pub(super) orphaned_backlog: SortedMap<NodeId, (usize, usize)>,
    /// Total bytes that handlers have not consumed yet and that came from nodes that now have no link.
    pub(super) disconnected_backlog: usize,
    pub(super) next_link: u64,
    /// The number of the next dial.
    pub(super) next_dial: u64,
    /// The sequence number up to which all members, including failed and excluded ones, have this node's
    /// events.
    pub(super) stable: u64,
    /// Claims and reports waiting to be gossiped.
    pub(super) gossip: Gossip,
    pub(super) infos: InfoSchemas,
    pub(super) counters: Counters,
    /// The last peer that has reported that it had removed this node from its view.
    pub(super) removed_by: Option<NodeId>,
    pub(super) out: VecDeque<Output>,
    /// Links that have closed and are waiting for the engine to clean up their state.
    pub(super) closed: VecDeque<ClosedLink>,
    /// Set if data is queued for a member that has no link. The member must be dialled before the next
    /// output.
    pub(super) needs_dial: bool,
}

/// A closed link that is waiting for cleanup.
#[derive(Debug)]
pub(super) struct ClosedLink {
    pub(super) link: Link,
    /// The final frames to send, if the link is a tunnel.
    pub(super) last: Vec<u8>,
    /// The link was closed by the peer or broke, rather than being closed by this node.
    pub(super) lost: bool,
}

impl Env {
    pub(super) fn new(now: Instant, config: Config, me: Claim, seed: u64) -> Env {
        Env {
            rng: Rng::new(seed),
            now,
            stage: Stage::Idle,
            members: Members::new(me, config.max_members),
            cluster: OwnRecord::new(Rng::new(!seed).next_u64()),
            neighbours: Neighbours::new(),
            links: Table::default(),
            peers: Peers::default(),
            orphaned_backlog: SortedMap::new(),
            disconnected_backlog: 0,
            next_link: 1,
            gossip: Gossip::new(),
            infos: InfoSchemas::default(),
            next_dial: 1,
            stable: 0,
            counters: Counters::default(),
            removed_by: None,
            out: VecDeque::new(),
            closed: VecDeque::new(),
            needs_dial: false,
            config,
        }
    }

    /// Returns the time at which to discard all state about a process that departed `age` ago.
    pub(super) fn forget_at(&self, age: Duration) -> Instant {
        self.now + (self.config.forget_after * 2).saturating_sub(age)
    }

    /// Closes a link after flushing its control frames.
    ///
    /// Cleanup is deferred to `Engine::settle`, so that any component can close a link without calling back
    /// into the other components.
    pub(super) fn close(&mut self, id: LinkId, reason: CloseReason) {
        let Some(mut link) = self.links.remove(&id) else { return };
        if matches!(reason, CloseReason::Misbehaved(_)) {
            self.counters.misbehaved += 1;
        }
        let mut last = core::mem::take(&mut link.control);
        if reason == CloseReason::Leaving {
            // Flush the tunnels too, since they carry the `Leave` frames for their peers.
            link.forward_queue.take(&mut last, usize::MAX);
        }
        if !link.relayed && link.phase != Phase::Dialling {
            self.out.push_back(Output::Close { link: id, reason, last: core::mem::take(&mut last) });
        }
        self.closed.push_back(ClosedLink { link, last, lost: false });
    }

    /// Removes a link that the peer closed or that broke.
    pub(super) fn remove_lost_link(&mut self, id: LinkId) {
        if let Some(link) = self.links.remove(&id) {
            self.closed.push_back(ClosedLink { link, last: Vec::new(), lost: true });
        }
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.stage, Stage::Joining { .. })
    }

    /// Returns whether this member is a guest.
    ///
    /// A guest's gossip about other members is ignored. A guest may reach both sides of a partition without
    /// relaying between them, and its gossip would then hide the partition from both sides.
    pub(super) fn is_guest(&self, life: Life) -> bool {
        self.members.alive(life.node).is_some_and(Claim::is_guest)
    }

    pub(super) fn dial(&mut self, purpose: DialPurpose, to: Target) {
        let link = self.open_link(Some(purpose), Phase::Dialling).id;
        self.out.push_back(Output::Dial { link, to });
    }

    /// Returns the time at which a healthy peer must be redialled unless a frame arrives first. Returns
    /// `None` if the peer has no direct link or is already silent.
    pub(super) fn healthy_until(&self, peer: &Peer) -> Option<Instant> {
        let after = self.config.redial_after;
        let silence = peer.any_link.silent_at(after).min(peer.direct_link.silent_at(after));
        (self.now < silence && peer.link.is_some_and(|link| !self.is_relayed(link))).then_some(silence)
    }

    /// Returns the active direct link to a node.
    pub(super) fn direct_link_to(&self, node: NodeId) -> Option<LinkId> {
        self.link_to(node).filter(|link| !self.is_relayed(*link))
    }

    pub(super) fn is_relayed(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link: &Link| link.relayed)
    }

    /// Returns whether there is a healthy direct link to `node`.
    pub(super) fn has_healthy_direct_link(&self, node: NodeId) -> bool {
        let now = self.now;
        let fine = |peer: &Peer| peer.direct_link.health(now, &self.config) == Health::Fine;
        self.direct_link_to(node).is_some() && self.peers.get(&node).is_some_and(fine)
    }

    pub(super) fn report_change(&mut self, kind: ChangeKind, member: Claim) {
        self.report_verdict(kind, member, None);
    }

    pub(super) fn report_verdict(&mut self, kind: ChangeKind, member: Claim, verdict: Option<(Rule, Tally)>) {
        match kind {
            ChangeKind::Failed => self.counters.failed += 1,
            ChangeKind::Rejoined => self.counters.rejoined += 1,
            _ => {}
        }
        if matches!(kind, ChangeKind::Joined | ChangeKind::Rejoined | ChangeKind::Updated) {
            infos::report(self, &member);
        }
        let version = self.members.version();
        self.out.push_back(Output::Member(Box::new(MemberChange { kind, member, version, verdict })));
    }

    /// Returns whether this node should dial a failed member at the full rate. In a full mesh every node does
    /// so, and in a larger cluster only the member's observers do.
    pub(super) fn is_responsible_for(&self, node: NodeId) -> bool {
        self.is_mesh() || self.is_observer_by_view(node)
    }

    /// Closes a link because of a protocol violation, and backs off before redialling the peer.
    pub(super) fn close_misbehaving(&mut self, id: LinkId, how: &str) {
        let now = self.now;
        let node = self.links.get(&id).and_then(Link::peer).map(|life| life.node);
        self.close(id, CloseReason::Misbehaved(String::from(how)));
        if let Some(peer) = node.and_then(|node| self.peers.get_mut(&node)) {
            peer.redial.delay = peer.redial.delay.max(Duration::from_secs(1));
            let longest = self.config.redial.1;
            let jitter = self.rng.below(512);
            peer.redial.back_off(now, longest, jitter);
        }
    }

    pub(super) fn own_life(&self) -> Life {
        self.members.me().life
    }

    /// Queues a control frame on a link. Control frames are written before any payload.
    pub(super) fn send_frame(&mut self, link: LinkId, frame: &Frame) {
        if let Some(open) = self.links.get_mut(&link).filter(|open| open.phase != Phase::Dialling) {
            self.infos.encode(self.config.checksum, frame, &mut open.control);
            self.request_control_write(link);
        }
    }

    /// Sends a frame on all active links other than `except`.
    pub(super) fn broadcast(&mut self, except: Option<LinkId>, frame: &Frame) {
        self.send_where(|link| Some(link.id) != except, frame);
    }

    /// Sends a frame on the active links selected by `is_for`.
    pub(super) fn send_where(&mut self, is_for: impl Fn(&mut Link) -> bool, frame: &Frame) {
        let mut bytes = Vec::new();
        self.infos.encode(self.config.checksum, frame, &mut bytes);
        for link in self.links.values_mut() {
            if !link.is_active() || !is_for(link) {
                continue;
            }
            link.control.extend_from_slice(&bytes);
            link.request_write(&mut self.out);
        }
    }

    /// Requests a write on a link that may have calls or events to send.
    pub(super) fn request_write(&mut self, link: LinkId) {
        if let Some(open) = self.links.get_mut(&link) {
            open.has_payload = true;
            open.request_write(&mut self.out);
        }
    }

    /// Requests a write on a link that has control frames queued.
    pub(super) fn request_control_write(&mut self, link: LinkId) {
        if let Some(open) = self.links.get_mut(&link) {
            open.request_write(&mut self.out);
        }
    }

    /// Returns whether a link has completed its handshake.
    pub(super) fn is_active(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_active())
    }

    /// Returns the ids of the active links in ascending order.
    pub(super) fn active_links(&self) -> Vec<LinkId> {
        self.links.values().filter(|link| link.is_active()).map(|link| link.id).collect()
    }

    /// Returns the active link to a node, which may be a tunnel.
    pub(super) fn link_to(&self, node: NodeId) -> Option<LinkId> {
        self.peers.get(&node).and_then(|peer| peer.link)
    }

    pub(super) fn open_link(&mut self, purpose: Option<DialPurpose>, phase: Phase) -> &mut Link {
        let id = LinkId(self.next_link);
        self.next_link += 1;
        let now = self.now;
        let checksum = self.config.checksum;
        self.links.get_or_insert_with(id, || Link::new(id, purpose, phase, now, checksum))
    }

    pub(super) fn request_write_to(&mut self, node: NodeId) {
        if let Some(link) = self.link_to(node) {
            self.request_write(link);
        }
    }

    /// Refutes an accusation at `incarnation`. Returns whether this node raised its incarnation number, which
    /// the caller must then gossip.
    pub(super) fn refute(&mut self, incarnation: u32) -> bool {
        let raised = self.members.refute(incarnation);
        if raised && self.members.me().incarnation == u32::MAX {
            self.out.push_back(Output::Exhausted);
        }
        raised
    }
}
