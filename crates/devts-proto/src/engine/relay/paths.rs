//! Decides when to open a tunnel to a member and which path to use, avoiding hops that recently failed.

use super::Relay;
use super::tunnels::Tunnel;
use crate::engine::CloseReason::Duplicate;
use crate::engine::Stage::Member;
use crate::engine::Target;
use crate::engine::detector::Detector;
use crate::engine::env::Env;
use crate::engine::env::link::{DialPurpose, Phase};
use crate::engine::env::peer::{Backoff, Peer};
use crate::id::{Life, LinkId, NodeId};
use crate::overlay::shortest_path;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::wire::{LONGEST_WAY, Route};
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::net::SocketAddr;
use core::time::Duration;

/// How long a hop is avoided after a tunnel failed there.
const BROKEN_HOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of paths to one member that are tried in parallel.
const MAX_PARALLEL_PATHS: usize = 4;
/// Limits on immediate retries after a broken path. The lower limit applies to failures at the last hop,
/// which suggest that the member is unreachable from anywhere.
const MAX_FAST_RETRIES: u32 = 16;
const MAX_FAST_RETRIES_AT_LAST_HOP: u32 = 4;

/// Routing state for tunnels.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    attempts: SortedMap<NodeId, Attempts>,
    /// When a tunnel last failed between each pair of nodes, keyed with the lower id first.
    broken_hops: SortedMap<(NodeId, NodeId), Instant>,
    tie_break: u64,
}

/// The retry state of tunnels to one member.
#[derive(Debug)]
struct Attempts {
    redial: Backoff,
    /// A tunnel to the member was lost, so the next attempt does not wait for a silence timeout.
    lost: bool,
    /// The number of consecutive broken paths.
    broken_paths: u32,
    /// How many of those paths broke at the last hop.
    broken_last_hops: u32,
}

impl Relay {
    /// Chooses the path for the next tunnel to a member, and advances the backoff.
    pub(crate) fn next_path(
        &mut self,
        env: &mut Env,
        detector: &mut Detector,
        node: NodeId,
    ) -> Option<Vec<NodeId>> {
        let jitter = env.rng.below(512);
        let longest = env.config.redial_after;
        self.attempts(env, node).redial.back_off(env.now, longest, jitter);
        // Vary the tie-break, so that a retry takes another path of the same length.
        self.paths.tie_break += 1;
        self.find_path(env, detector, node)
    }

    /// Returns the members that are due for a tunnel.
    pub(crate) fn relayed_dials(&self, env: &Env) -> Vec<NodeId> {
        let due = |(node, peer): &(&NodeId, &Peer)| self.next_dial(env, **node, peer) <= env.now;
        env.peers.iter().filter(due).map(|(node, _)| *node).collect()
    }

    /// Drops the retry state of nodes that no longer have a peer record, and the records of hops that broke
    /// long ago.
    pub(crate) fn forget_paths(&mut self, env: &mut Env) {
        let peers = &env.peers;
        self.paths.attempts.retain(|node, _| peers.contains_key(node));
        self.paths.broken_hops.retain(|_, at| env.now.since(*at) < BROKEN_HOP_TIMEOUT);
    }

    /// Returns the time at which to open a tunnel to a member.
    ///
    /// This is shortly after a silent link is redialled directly, which leaves time to try another path
    /// before the member is reported as lost. The node with the lower id goes first, so that both ends do not
    /// dial at once.
    pub(crate) fn next_dial(&self, env: &Env, node: NodeId, peer: &Peer) -> Instant {
        let member = env.stage == Member && env.members.alive(node).is_some();
        let needed = env.is_mesh() || !peer.session.is_idle() || env.now < peer.linked_until;
        if !member || !needed || self.opening_tunnels(env, node).count() >= MAX_PARALLEL_PATHS {
            return Instant::NEVER;
        }
        let quarter = env.config.redial_after / 4;
        let delay = if env.own_life().node < node { quarter } else { quarter * 2 };
        let silent = peer.any_link.silent_at(env.config.redial_after + delay);
        match self.paths.attempts.get(&node) {
            Some(attempts) if attempts.lost && peer.link.is_none() => attempts.redial.at,
            Some(attempts) => attempts.redial.at.max(silent),
            None => silent,
        }
    }

    fn attempts(&mut self, env: &mut Env, node: NodeId) -> &mut Attempts {
        let redial = Backoff::at(env.now, env.config.redial_after / 4);
        self.paths.attempts.entry(node).or_insert(Attempts {
            redial,
            lost: false,
            broken_paths: 0,
            broken_last_hops: 0,
        })
    }

    /// Resets the backoff and abandons unanswered tunnels, because the member has an active link.
    pub(crate) fn path_found(&mut self, env: &mut Env, node: NodeId) {
        let shortest = env.config.redial_after / 4;
        if let Some(attempts) = self.paths.attempts.get_mut(&node) {
            *attempts = Attempts {
                redial: Backoff { delay: shortest, ..attempts.redial },
                lost: false,
                broken_paths: 0,
                broken_last_hops: 0,
            };
        }
        let is_in_handshake =
            |link: &LinkId| env.links.get(link).is_some_and(|link| link.phase == Phase::Handshake);
        let unanswered: Vec<LinkId> = self.opening_tunnels(env, node).filter(is_in_handshake).collect();
        for link in unanswered {
            env.close(link, Duplicate);
        }
    }

    /// Schedules a new tunnel after an active one closed, or after the peer refused a direct link. The node
    /// with the lower id retries immediately.
    pub(crate) fn path_lost(&mut self, env: &mut Env, node: NodeId) {
        let delay = if env.own_life().node < node { Duration::ZERO } else { env.config.redial_after / 4 };
        let attempts = self.attempts(env, node);
        attempts.lost = true;
        attempts.redial.at = env.now + delay;
    }

    /// Retries immediately on another path after a tunnel hit a broken hop during its handshake.
    fn path_failed(&mut self, env: &mut Env, link: LinkId, part: (NodeId, NodeId)) {
        let dialled = env.links.get(&link).filter(|link| link.dialled && !link.is_active());
        let Some(node) = dialled.and(self.tunnels.get(link)).map(Tunnel::remote) else { return };
        let attempts = self.attempts(env, node);
        attempts.broken_paths += 1;
        attempts.broken_last_hops += u32::from(part.0 == node || part.1 == node);
        if attempts.broken_paths < MAX_FAST_RETRIES
            && attempts.broken_last_hops < MAX_FAST_RETRIES_AT_LAST_HOP
        {
            attempts.redial.at = env.now;
        }
    }

    /// Records that the relay at index `at` of the path could not forward a frame.
    pub(crate) fn hop_broken(&mut self, env: &mut Env, link: LinkId, route: &Route, at: u8) {
        let at = usize::from(at);
        // The undeliverable frame travelled in the opposite direction to this notification.
        let beyond = if route.back { Some(at + 1) } else { at.checked_sub(1) };
        let ends = beyond.and_then(|beyond| Some((route.way.get(at)?, route.way.get(beyond)?)));
        if let Some((a, b)) = ends {
            self.paths.broken_hops.insert(pair(*a, *b), env.now);
            self.path_failed(env, link, (*a, *b));
        }
    }

    /// Finds a shortest path to `to` over the links that are not known to be broken.
    fn find_path(&self, env: &Env, detector: &Detector, to: NodeId) -> Option<Vec<NodeId>> {
        let me = env.own_life().node;
        let heard: SortedSet<NodeId> =
            env.peers.keys().copied().filter(|node| env.has_healthy_direct_link(*node)).collect();
        // Parallel attempts use different last hops, since that hop is the most likely to be broken.
        let tried: Vec<_> = self
            .tunnels
            .leading_to(to)
            .map(|(_, tunnel)| tunnel.last_hop())
            .map(|(a, b)| pair(a, b))
            .collect();
        let ring_neighbours = OnceCell::new();
        let reached = |node: NodeId, left: &SortedSet<NodeId>| -> Vec<NodeId> {
            // The first hop must be a healthy direct link. Links between other members are assumed to work
            // unless reported broken.
            if node == me {
                return heard.iter().copied().filter(|other| *other != to && left.contains(other)).collect();
            }
            let has_stream = |other: &NodeId| {
                !self.is_broken(env, detector, node, *other) && !tried.contains(&pair(node, *other))
            };
            if env.is_mesh() {
                return left.iter().copied().filter(has_stream).collect();
            }
            let linked = ring_neighbours.get_or_init(|| ring_links(env)).get(&node).into_iter().flatten();
            linked.copied().filter(|other| left.contains(other) && has_stream(other)).collect()
        };
        // Guests do not relay, but one can be an endpoint.
        let relays = env.members.others().filter(|claim| !claim.is_guest()).map(|claim| claim.life.node);
        let members = relays.filter(|node| *node != to).chain([me, to]);
        shortest_path(members, reached, (me, to), LONGEST_WAY, self.paths.tie_break)
    }

    /// Returns whether the link between two other members is known to be broken.
    fn is_broken(&self, env: &Env, detector: &Detector, a: NodeId, b: NodeId) -> bool {
        let claims = env.members.alive(a).zip(env.members.alive(b));
        self.paths.broken_hops.get(&pair(a, b)).is_some_and(|at| env.now.since(*at) < BROKEN_HOP_TIMEOUT)
            || claims.is_some_and(|(a, b)| detector.evidence.is_cut(a, b))
    }

    /// Returns the tunnels to `node` that this node has opened and that are not active yet.
    fn opening_tunnels(&self, env: &Env, node: NodeId) -> impl Iterator<Item = LinkId> {
        let is_opening =
            |link: &LinkId| env.links.get(link).is_some_and(|link| !link.is_active() && link.dialled);
        self.tunnels.leading_to(node).map(|(link, _)| link).filter(is_opening)
    }
}

/// Dials a member at the address that a relay observed for it. This happens once per tunnel.
pub(crate) fn dial_observed_address(env: &mut Env, node: NodeId, address: SocketAddr) {
    let purpose = DialPurpose::SeenAt(node);
    let is_in_progress = env.links.values().any(|link| link.purpose == Some(purpose));
    let is_refused = env.peers.get(&node).is_some_and(|peer| env.now < peer.tunnel_until);
    if env.members.alive(node).is_some()
        && env.direct_link_to(node).is_none()
        && !is_in_progress
        && !is_refused
    {
        env.dial(purpose, Target::Address(address));
    }
}

/// Returns whether `link` is a tunnel that is redundant because a healthy direct link exists.
pub(crate) fn is_redundant_tunnel(env: &Env, link: LinkId, life: Life) -> bool {
    env.is_relayed(link) && env.has_healthy_direct_link(life.node)
}

/// Computes the permanent links between all members of a large cluster from the observer rings.
fn ring_links(env: &Env) -> SortedMap<NodeId, SortedSet<NodeId>> {
    let mut linked: SortedMap<NodeId, SortedSet<NodeId>> = SortedMap::new();
    for node in env.members.view().map(|claim| claim.life.node) {
        for observer in env.members.observers(node, |_| false) {
            linked.entry(node).or_default().insert(observer);
            linked.entry(observer).or_default().insert(node);
        }
    }
    linked
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}
