//! The link handshake: `Hello`, refusals, tie-breaking between duplicate links, and session resumption.

use super::duplicate_id::make_lookup_hello;
use super::{Join, NOTICE_INTERVAL, dial_back, duplicate_id, other_cluster};
use crate::claim::GUEST;
use crate::engine::env::link::{ConnectionId, DialPurpose, Link, Phase};
use crate::engine::env::peer::Peer;
use crate::engine::env::{Env, gossip};
use crate::engine::rpc::Rpc;
use crate::engine::{CloseReason, Output, Refusal, Stage, Undeliverable, rpc};
use crate::id::{Life, LinkId, NodeId};
use crate::session::{Resume, Resumed};
use crate::wire::{CLUSTER_ID, ENCRYPTED, Frame, Hello, MAX_VERSION, MIN_VERSION, OVERDRAFT, VOTE};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// A link that closes sooner than this after opening is redialled with backoff, to avoid a tight reconnect
/// loop.
pub(crate) const SHORT_LIVED_LINK: Duration = Duration::from_millis(500);

impl Join {
    /// Sends the `Hello` on a link that this node has dialled.
    pub(crate) fn send_hello(&mut self, env: &mut Env, link: LinkId) {
        let Some(open) = env.links.get(&link).filter(|open| open.phase == Phase::Dialling) else { return };
        let purpose = open.purpose;
        let expects = match purpose {
            Some(
                DialPurpose::Member(node) | DialPurpose::SeenAt(node) | DialPurpose::DialBack { node, .. },
            ) => Some(node),
            Some(DialPurpose::NewerDuplicate(_) | DialPurpose::Duplicate { at: Some(_), .. }) => {
                Some(env.own_life().node)
            }
            _ => None,
        };
        let dial = env.next_dial;
        env.next_dial += 1;
        let mut hello = self.own_hello(env, expects, dial, 0);
        match purpose {
            Some(DialPurpose::Duplicate { .. }) => make_lookup_hello(&mut hello),
            Some(DialPurpose::Vote) => hello.features |= VOTE,
            _ => {}
        }
        let now = env.now;
        let life = env.own_life();
        let open = env.links.get_mut(&link).expect("the link was looked up above");
        open.phase = Phase::Handshake;
        open.since = now;
        open.last_sent = now;
        open.connection = Some((life, dial));
        open.replaces = hello.last_link;
        open.sent_hello_as_joiner = hello.joining;
        env.send_hello(link, hello);
    }

    pub(crate) fn own_hello(
        &self,
        env: &Env,
        expects: Option<NodeId>,
        dial: u64,
        highest_boot: u64,
    ) -> Hello {
        let me = env.members.me();
        Hello {
            min_version: MIN_VERSION,
            max_version: MAX_VERSION,
            features: self.features(env) | self.founding_features(env) | CLUSTER_ID,
            life: me.life,
            incarnation: me.incarnation,
            revision: me.revision,
            joining: matches!(env.stage, Stage::Joining { .. }),
            ready: me.ready,
            expects,
            dial,
            last_link: expects.and_then(|node| env.peers.get(&node)).and_then(|peer| peer.last_link),
            highest_boot,
            address: me.address,
            kind: me.kind.clone(),
        }
    }

    /// Handles a `Hello` that does not start a regular link, and returns `true` if it closed the link.
    ///
    /// That covers dial-backs, other clusters, vote requests and duplicate lookups.
    pub(crate) fn handle_special_hello(
        &mut self,
        env: &mut Env,
        id: LinkId,
        hello: &Hello,
        dialled: bool,
    ) -> bool {
        let same_cluster = !other_cluster::is_of_other_cluster(env, id, hello);
        if dial_back::on_dial_back_response(env, id, same_cluster.then_some(hello.life.node)) {
            return true;
        }
        if !same_cluster {
            self.refuse_other_cluster(env, id, hello);
            return true;
        }
        if self.on_vote_response(env, id, hello) {
            return true;
        }
        if dialled && self.start_lookup_if_duplicate(env, id, hello) {
            return true;
        }
        false
    }

    /// Accepts the peer's `Hello` and sends this node's membership claim. If the peer dialled, this node's
    /// own `Hello` is sent first.
    pub(crate) fn accept_hello(&mut self, env: &mut Env, id: LinkId, hello: Hello, dialled: bool) {
        let life = env.own_life();
        let highest = if joins_by_another_seed(env, &hello) { 0 } else { newest_boot(env, hello.life.node) };
        let link = env.links.get_mut(&id).expect("the caller has checked that the entry exists");
        link.decoder.greeted();
        link.phase = Phase::Identified(hello.life);
        link.joining = hello.joining;
        link.is_guest = hello.kind == GUEST;
        link.features = hello.features;
        if env.config.encrypted && hello.features & ENCRYPTED != 0 {
            link.encrypted = true;
            link.decoder.encrypted();
        }
        if dialled {
            link.acceptor_last_link = hello.last_link;
        } else {
            // Both ends identify the link by the dialler's process and dial number, so they agree on
            // tie-breaks.
            link.connection = Some((hello.life, hello.dial));
            link.replaces = hello.last_link;
            let mut answer = self.own_hello(env, Some(hello.life.node), 0, highest);
            answer.features |= duplicate_id::id_is_free_feature(env, hello.life);
            env.send_hello(id, answer);
        }
        let link = env.links.get_mut(&id).expect("the entry was looked up above");
        if link.cluster.is_some() {
            link.push_record(env.cluster.record.id, &env.cluster.record.entries());
        }
        debug_assert!(env.links[&id].connection.is_some_and(|(by, _)| by == hello.life || by == life));
        // Send the membership claim even to a joiner whose boot number is too low. That node may have joined
        // through another seed by now.
        let me = env.members.me().clone();
        env.send_frame(id, &Frame::Members(alloc::vec![me]));
    }

    /// Reports that members refuse this node, at most once per [`NOTICE_INTERVAL`].
    pub(crate) fn report_refusal(&mut self, env: &mut Env, refusal: Refusal, text: String) {
        let now = env.now;
        if self.refusal_reported_at.is_none_or(|at| now.since(at) >= NOTICE_INTERVAL) {
            self.refusal_reported_at = Some(now);
            env.out.push_back(Output::Refused { refusal, text });
        }
    }
}

/// Returns the reason to refuse this `Hello`, if any.
pub(crate) fn reason_to_refuse(env: &Env, hello: &Hello, dialled: bool) -> Option<Refusal> {
    let me = env.own_life();
    if hello.life == me {
        return Some(Refusal::SelfConnect);
    }
    if env.stage == Stage::Left {
        return Some(Refusal::Leaving);
    }
    if hello.expects.is_some_and(|node| node != me.node) {
        // Checked before boot numbers, which are meaningless if the peer belongs to another cluster.
        return Some(Refusal::NotThatNode);
    }
    let known = newest_boot(env, hello.life.node);
    // A joiner whose boot number is too low is not refused. It learns the highest known boot number from our
    // `Hello` and retries with a higher one.
    if (known > hello.life.boot && (dialled || !hello.joining))
        || duplicate_id::would_displace_protected(env, hello)
    {
        return Some(Refusal::Superseded);
    }
    if env.members.alive(hello.life.node).is_none() && !env.members.has_room() {
        return Some(Refusal::ClusterFull);
    }
    None
}

/// Returns whether to keep the existing link to this peer and refuse the new one.
pub(crate) fn prefers_existing_link(env: &Env, id: LinkId, hello: &Hello) -> bool {
    let current = env.peers.get(&hello.life.node).filter(|peer| peer.life == hello.life);
    let current = current.and_then(|peer| peer.link).and_then(|link| env.links.get(&link));
    let Some((current, connection)) = current.and_then(|link| Some((link, link.connection?))) else {
        return false;
    };
    let new = LinkPriority { relayed: env.is_relayed(id), connection: (hello.life, hello.dial) };
    // If the peer names our current link as its last one, it has lost that link, and the new link wins
    // regardless of the tie-break.
    hello.last_link != Some(connection)
        && !new.wins_over(LinkPriority { relayed: current.relayed, connection })
}

/// Returns whether a previous process of this node has used the current boot number or a higher one, given
/// the `highest` number that a seed knows.
///
/// An equal number does not count if this process has already contacted another seed, which may have gossiped
/// the number.
pub(crate) fn boot_is_used(env: &Env, id: LinkId, highest: u64) -> bool {
    let introduced = || env.links.values().any(|link| link.id != id && link.peer().is_some());
    highest > env.own_life().boot || (highest == env.own_life().boot && !introduced())
}

/// Returns whether the joiner is already known only because another of its seeds admitted it first.
///
/// Such a joiner has never had a link to this node, unlike a process that restarted with its clock set back.
fn joins_by_another_seed(env: &Env, hello: &Hello) -> bool {
    let never_linked = |peer: &Peer| peer.life == hello.life && peer.last_link.is_none();
    hello.joining
        && env.members.is_alive(hello.life)
        && env.peers.get(&hello.life.node).is_some_and(never_linked)
}

/// Returns the highest known boot number of a node.
fn newest_boot(env: &Env, node: NodeId) -> u64 {
    let me = env.own_life();
    let known = env.members.get(node).map_or(0, |known| known.claim.life.boot);
    if node == me.node { known.max(me.boot) } else { known }
}

/// Sends a refusal and closes the link.
pub(crate) fn refuse(env: &mut Env, link: LinkId, refusal: Refusal) {
    refuse_with_address(env, link, refusal, None);
}

/// Like [`refuse`], but includes the address of another node.
pub(crate) fn refuse_with_address(env: &mut Env, link: LinkId, refusal: Refusal, at: Option<SocketAddr>) {
    send_refusal(env, link, refusal, refusal.to_string(), at);
    env.close(link, CloseReason::Refused(refusal));
}

/// Sends a refusal with a custom explanation and closes the link.
pub(crate) fn refuse_with_text(env: &mut Env, link: LinkId, refusal: Refusal, text: String) {
    send_refusal(env, link, refusal, text.clone(), None);
    env.close(link, CloseReason::Unwelcome(refusal, text));
}

/// Sends a refusal. The caller must close the link.
pub(crate) fn send_refusal(
    env: &mut Env,
    link: LinkId,
    reason: Refusal,
    text: String,
    at: Option<SocketAddr>,
) {
    env.counters.refused += 1;
    let min_version = MIN_VERSION;
    let max_version = MAX_VERSION;
    env.send_frame(link, &Frame::Refuse { reason, min_version, max_version, text, at });
}

/// Sends this node's session state to the peer.
pub(crate) fn send_resume(env: &mut Env, id: LinkId, node: NodeId) {
    let Some(peer) = env.peers.get(&node) else { return };
    let Resume { generation, peer_generation, received } = peer.session.resume();
    let frame = Frame::Resume { down: peer.failed_at_incarnation, generation, peer_generation, received };
    env.send_frame(id, &frame);
}

/// Handles the peer's `Resume`. `down` is the incarnation number at which the peer had removed this node, if
/// it did.
pub(crate) fn on_resume(env: &mut Env, rpc: &mut Rpc, id: LinkId, down: Option<u32>, resume: Resume) {
    let Some(life) = env.links.get(&id).and_then(Link::active_peer) else {
        return env.close_misbehaving(id, "sent Resume before the handshake was complete");
    };
    let Some(peer) = env.peers.get_mut(&life.node) else { return };
    if peer.session.is_outdated(resume) {
        // This is an old `Resume`, delayed on a stalled stream that the peer has since abandoned.
        return env.close(id, CloseReason::Duplicate);
    }
    let features = env.links[&id].features;
    peer.session.set_overdraft(features & OVERDRAFT != 0 && env.config.has_adaptive_channels());
    // The peer has switched to this link, so the links that it replaced can be closed.
    close_drained(env, life);
    let Some(peer) = env.peers.get_mut(&life.node) else { return };
    let mut incoming = Vec::new();
    let resumed = peer.session.peer_resumed(resume, &mut incoming);
    rpc.take(env, life, &mut incoming);
    match resumed {
        Ok(Resumed { ended, say_again }) => {
            if let Some(ended) = ended {
                rpc.session_ended(env, life.node, ended, Undeliverable::PeerDown);
            }
            // The peer cannot establish the session until it has seen a `Resume` with both current
            // generations.
            if say_again {
                send_resume(env, id, life.node);
            }
        }
        Err(error) => return rpc.session_broken(env, id, life.node, error),
    }
    env.removed_by = down.map(|_| life.node).or(env.removed_by);
    // Refute the removal through gossip, so that nodes that have no link to this node readmit it too.
    if down.is_some_and(|incarnation| env.refute(incarnation)) {
        env.counters.refuted += 1;
        gossip::announce_self(env);
    }
    rpc::session_updated(env, id, life.node);
    env.request_write(id);
}

/// Stops sending on a link that a better one replaces, but keeps it open for receiving.
///
/// With high latency, the peer's first frame on the new link arrives long after its last one on the old link.
/// Closing the old link early would make the peer appear silent.
pub(crate) fn drain(env: &mut Env, old: LinkId) {
    if let Some(link) = env.links.get_mut(&old) {
        link.draining = true;
        let peer = link.peer().and_then(|life| env.peers.get_mut(&life.node));
        if let Some(peer) = peer {
            peer.record_sent(link.flow.cursors.get(&env.members.me().life));
        }
        // Events resume on the new link from the position that the peer reports there.
        link.flow.cursors.clear();
    }
}

/// Closes all draining links to a peer.
pub(crate) fn close_drained(env: &mut Env, life: Life) {
    let retired = env.links.values().filter(|link| link.draining && link.peer() == Some(life));
    for link in retired.map(|link| link.id).collect::<Vec<_>>() {
        env.close(link, CloseReason::Duplicate);
    }
}

/// The properties by which two links to the same peer are compared.
#[derive(Clone, Copy)]
pub(crate) struct LinkPriority {
    pub(crate) relayed: bool,
    pub(crate) connection: ConnectionId,
}

impl LinkPriority {
    /// Returns whether this link replaces `other`.
    ///
    /// Both ends must reach the same result, or each would close the link that the other keeps. A direct link
    /// beats a tunnel, then the dialler with the lower id wins, then the later dial.
    pub(crate) fn wins_over(self, other: LinkPriority) -> bool {
        let key = |link: LinkPriority| {
            let (dialler, dial) = link.connection;
            (!link.relayed, core::cmp::Reverse(dialler.node), dial)
        };
        key(self) > key(other)
    }
}
