//! Checks that a node is reachable at its advertised address, by having a peer dial it back.
//!
//! A node cannot test this itself, because all its links may be outgoing. The peer reports whether the dial
//! succeeded, but cannot tell what caused a failure.

use super::Join;
use crate::engine::env::Env;
use crate::engine::env::link::{DialPurpose, Link};
use crate::engine::{CloseReason, DialFailure, Output, Refusal, Stage, Target};
use crate::id::{Life, LinkId, NodeId};
use crate::wire::{ASKS_FOR_DIAL_BACK, DIALS_BACK, DialBack, ENCRYPTED, Hint, OVERDRAFT, cluster_hash};
use core::net::SocketAddr;

/// Number of attempts before an address counts as unresponsive, to tolerate packet loss.
const MAX_ATTEMPTS: u8 = 3;

impl Join {
    /// Returns the feature bits for this node's `Hello`.
    pub(crate) fn features(&self, env: &Env) -> u64 {
        let asks = if self.wants_dial_back { ASKS_FOR_DIAL_BACK } else { 0 };
        let encrypted = if env.config.encrypted { ENCRYPTED } else { 0 };
        let dials_back = if self.dials_back { DIALS_BACK } else { 0 };
        let overdraft = if env.config.has_adaptive_channels() { OVERDRAFT } else { 0 };
        cluster_hash(&env.config.cluster) | dials_back | asks | encrypted | overdraft
    }

    /// Returns whether this node is still waiting for the dial-back result from its sponsor, the member that
    /// admitted it.
    pub(crate) fn awaits_dial_back(&self, env: &Env) -> bool {
        let is_linked = |life: Life| {
            env.peers.get(&life.node).is_some_and(|peer| peer.life == life && peer.link.is_some())
        };
        self.dial_back_by.is_some_and(is_linked)
    }

    /// Starts waiting for a dial-back result from the sponsor that has just admitted this node.
    pub(crate) fn await_dial_back(&mut self, env: &mut Env, sponsor: LinkId) {
        self.wants_dial_back = false;
        let dials = |link: &&Link| link.features & DIALS_BACK != 0;
        self.dial_back_by = env.links.get(&sponsor).filter(dials).and_then(Link::active_peer);
    }

    /// Handles a dial-back result. It is ignored if the advertised address has changed in the meantime.
    pub(crate) fn on_dialled_back(
        &mut self,
        env: &mut Env,
        id: LinkId,
        address: SocketAddr,
        result: DialBack,
    ) {
        let Some(life) = env.links.get(&id).and_then(Link::active_peer) else { return };
        if self.dial_back_by == Some(life) {
            self.dial_back_by = None;
        }
        if address == env.members.me().address {
            self.wants_dial_back = false;
            env.out.push_back(Output::DialledBack { by: life.node, address, result });
        }
    }
}

/// Dials back the peer of an active link if the peer requested a dial-back. If this node is still joining, it
/// does so once it is a member.
pub(crate) fn dial_back_if_requested(env: &mut Env, join: &Join, id: LinkId) {
    if env.stage != Stage::Member || !join.dials_back {
        return;
    }
    let asks = |link: &&mut Link| !link.relayed && link.features & ASKS_FOR_DIAL_BACK != 0;
    let Some(link) = env.links.get_mut(&id).filter(asks) else { return };
    let Some(life) = link.active_peer() else { return };
    link.features &= !ASKS_FOR_DIAL_BACK;
    match link.purpose {
        // This link was dialled at the advertised address, which already proves reachability.
        Some(DialPurpose::Member(_)) => report_dial_back(env, life.node, DialBack::Reached),
        _ => dial_back(env, life.node, 1),
    }
}

fn dial_back(env: &mut Env, node: NodeId, tries: u8) {
    if let Some(address) = env.members.alive(node).map(|claim| claim.address) {
        env.dial(DialPurpose::DialBack { node, tries }, Target::Address(address));
    }
}

/// Handles a dial-back that failed or was closed before the handshake.
pub(crate) fn on_dial_back_failed(env: &mut Env, node: NodeId, tries: u8, why: DialFailure) {
    match why {
        DialFailure::Refused => report_dial_back(env, node, DialBack::Refused),
        _ if tries < MAX_ATTEMPTS => dial_back(env, node, tries + 1),
        _ => report_dial_back(env, node, DialBack::NoAnswer),
    }
}

/// Completes a dial-back that node `by` answered, and closes the link. Returns `false` if the link is not a
/// dial-back.
pub(crate) fn on_dial_back_response(env: &mut Env, id: LinkId, by: Option<NodeId>) -> bool {
    let Some(link) = env.links.get_mut(&id) else { return false };
    let Some(DialPurpose::DialBack { node, .. }) = link.purpose else { return false };
    link.purpose = None;
    report_dial_back(env, node, if by == Some(node) { DialBack::Reached } else { DialBack::OtherNode });
    env.close(id, CloseReason::Duplicate);
    true
}

/// Like [`on_dial_back_response`], for a refusal. Most refusals still prove that the expected node was
/// reached.
pub(crate) fn on_dial_back_refused(env: &mut Env, id: LinkId, refusal: Refusal) -> bool {
    use Refusal::{Elsewhere, NotThatNode, SelfConnect, Version};
    let expected = match env.links.get(&id).and_then(|link| link.purpose) {
        Some(DialPurpose::DialBack { node, .. }) => Some(node),
        _ => None,
    };
    let is_other = matches!(refusal, Elsewhere | NotThatNode | SelfConnect | Version);
    on_dial_back_response(env, id, expected.filter(|_| !is_other))
}

fn report_dial_back(env: &mut Env, node: NodeId, result: DialBack) {
    let Some(address) = env.members.alive(node).map(|claim| claim.address) else { return };
    if let Some(id) = env.link_to(node)
        && let Some(link) = env.links.get_mut(&id)
    {
        link.push_hint(&Hint::DialledBack { address, result });
        env.request_control_write(id);
    }
}
