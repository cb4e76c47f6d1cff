//! Schedules dials of current and failed members, both directly and through tunnels.

use super::detector::damping::PROBE_INTERVAL;
use super::env::Env;
use super::env::link::{DialPurpose, Link, Phase};
use super::env::peer::{Backoff, Peer};
use super::{DialFailure, Engine, Stage, Target};
use crate::id::NodeId;
use crate::member::rings::OBSERVERS;
use crate::time::Instant;
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of failed members that are dialled within one maximum backoff of [`crate::Config::redial`].
/// If more members have failed, the backoff grows proportionally.
pub(super) const FAILED_DIALS_PER_BACKOFF: u32 = 16;

impl Engine {
    /// Dials all current and failed members whose backoff has expired.
    pub(super) fn dial_members(&mut self) {
        let now = self.env.now;
        if self.env.stage != Stage::Member {
            return;
        }
        let in_progress = dials_in_progress(&self.env);
        let wants =
            |(node, peer): &(&NodeId, &Peer)| member_next_dial(&self.env, **node, peer, &in_progress) <= now;
        let due: Vec<NodeId> = self.env.peers.iter().filter(wants).map(|(node, _)| *node).collect();
        for node in due {
            let jitter = self.env.rng.below(512);
            let alive = self.env.members.alive(node).is_some();
            let longest = if alive { self.env.config.redial_after } else { self.max_dial_backoff(node) };
            self.env
                .peers
                .get_mut(&node)
                .expect("the key was collected from this map above")
                .redial
                .back_off(now, longest, jitter);
            let address =
                self.env.members.get(node).expect("every peer has a membership record").claim.address;
            self.env.dial(DialPurpose::Member(node), Target::Address(address));
            if !alive {
                self.detector.on_probe_sent(node);
                self.dial_relayed(node);
            }
        }
    }

    /// Returns the maximum backoff between dials of a failed member.
    ///
    /// The member's former observers dial it as often as in a small cluster. Other nodes dial less often, to
    /// limit the traffic while half of a large cluster is down.
    pub(super) fn max_dial_backoff(&self, node: NodeId) -> Duration {
        let max_backoff = self.env.config.redial.1;
        let max_backoff = match self.detector.required_uptime(&self.env, node).is_zero() {
            true => max_backoff * failed_members_to_dial(&self.env).div_ceil(FAILED_DIALS_PER_BACKOFF).max(1),
            false => max_backoff.min(PROBE_INTERVAL),
        };
        if self.env.is_responsible_for(node) {
            max_backoff
        } else {
            max_backoff.max(Duration::from_secs(self.env.members.count() as u64))
        }
    }

    /// Redials a member whose active link was lost. The dial is immediate, unless the link was short-lived
    /// (`brief`), in which case it follows a backoff.
    pub(super) fn redial_after_loss(&mut self, node: NodeId, brief: bool) {
        let now = self.env.now;
        let longest = self.env.config.redial_after;
        let jitter = self.env.rng.below(512);
        let Some(peer) = self.env.peers.get_mut(&node) else { return };
        peer.is_first_redial = !brief;
        if brief {
            peer.redial.back_off(now, longest, jitter);
        } else {
            peer.redial.at = now;
        }
        self.dial_members();
    }

    /// Handles a failed dial of a member. Only a refused connection counts as evidence that the process is
    /// gone.
    pub(super) fn member_dial_failed(&mut self, node: NodeId, why: DialFailure) {
        if self.env.direct_link_to(node).is_some() {
            return;
        }
        let Some(peer) = self.env.peers.get_mut(&node) else { return };
        if why != DialFailure::Refused {
            return peer.direct_link.unanswered();
        }
        peer.direct_link.refused();
        peer.is_first_redial = false;
        self.detector.on_refused_dial(&self.env, node);
        self.evaluate_members();
    }

    /// Repeats the first redial after the loss of a link without a backoff, if it has failed before the
    /// member has responded.
    ///
    /// Linux closes the connections of a killed process before its listener. A redial in between is accepted,
    /// and is reset when the listener closes, however late that is. The reset does not prove that the process
    /// is gone, but if it is, the next dial is refused. Each long-lived link allows one repetition, so a
    /// peer or proxy that resets every connection is still dialled with backoff.
    pub(super) fn repeat_first_redial(&mut self, link: &Link) {
        let Some(DialPurpose::Member(node)) = link.purpose else { return };
        let Some(peer) = self.env.peers.get_mut(&node) else { return };
        if !link.relayed && link.peer().is_none() && core::mem::take(&mut peer.is_first_redial) {
            peer.redial = Backoff::at(self.env.now, self.env.config.redial.0);
            self.dial_members();
        }
    }

    /// Dials a member through a tunnel, if there may be a path to it.
    pub(super) fn dial_relayed(&mut self, node: NodeId) {
        if let Some(path) = self.relay.next_path(&mut self.env, &mut self.detector, node) {
            self.open_tunnel(node, path);
        }
    }

    /// Opens a tunnel to every member that is due for one.
    pub(super) fn dial_relayed_due(&mut self) {
        for node in self.relay.relayed_dials(&self.env) {
            self.dial_relayed(node);
        }
    }

    /// Opens a tunnel along `path` and sends the `Hello`.
    pub(super) fn open_tunnel(&mut self, node: NodeId, path: Vec<NodeId>) {
        let link = self.env.open_link(Some(DialPurpose::Member(node)), Phase::Dialling);
        link.relayed = true;
        let link = link.id;
        self.join.send_hello(&mut self.env, link);
        self.relay.tunnel_opened(&mut self.env, link, path);
    }
}

/// Estimates the number of failed members that this node is responsible for dialling.
fn failed_members_to_dial(env: &Env) -> u32 {
    let down = env.members.down().count();
    let mine = if env.is_mesh() { down } else { down * OBSERVERS / env.members.count() };
    mine as u32
}

/// Returns the time at which a peer should next be dialled. A peer is dialled if it has no link, if its link
/// is silent, or if its link is a tunnel.
pub(super) fn member_next_dial(env: &Env, node: NodeId, peer: &Peer, in_progress: &[NodeId]) -> Instant {
    if env.members.alive(node).is_some() && !env.needs_link(node, peer) {
        return Instant::NEVER;
    }
    if in_progress.contains(&node) {
        return Instant::NEVER;
    }
    let quiet = peer.any_link.health(env.now, &env.config) != crate::member::Health::Fine;
    let wait = match peer.link {
        _ if quiet => Instant::ZERO,
        Some(link) if env.is_relayed(link) => peer.tunnel_until,
        Some(_) => peer.any_link.silent_at(env.config.redial_after),
        None => Instant::ZERO,
    };
    peer.redial.at.max(wait)
}

/// Returns the members to which a direct link is being established.
pub(super) fn dials_in_progress(env: &Env) -> Vec<NodeId> {
    let opening = env.links.values().filter(|link| !link.is_active() && !link.relayed);
    let to = |link: &Link| match link.purpose {
        Some(DialPurpose::Member(node)) => [Some(node), link.peer().map(|life| life.node)],
        _ => [None, link.peer().map(|life| life.node)],
    };
    opening.flat_map(to).flatten().collect()
}
