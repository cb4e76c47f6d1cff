//! The protocol state machine of one node.
//!
//! [`Engine`] has four kinds of methods:
//!
//! - Inputs (`handle_*`) report network and timer events, and cannot fail.
//! - Commands act on behalf of the application, and can fail with a typed error.
//! - Outputs ([`Engine::poll_output`] and [`Engine::transmit`]) return work for the driver.
//! - Accessors inspect the current state.

mod clock;
mod commands;
mod detector;
mod dials;
mod env;
mod events;
mod heartbeats;
mod join;
mod links;
mod members;
mod output;
mod receive;
mod record;
mod relay;
mod relayed_shapes;
mod restore;
mod rpc;
mod stats;
mod transmit;
mod upgrade;
mod welcome;

pub use crate::claim::RunMark;
pub use output::*;
pub use rpc::RequestArgs;
pub use stats::{Feed, Lag, PeerStats, Queue, Tree, Unit, Way};

use crate::claim::{Claim, TypeEntry, Vector};
use crate::config::Config;
use crate::emitter::Emitter;
use crate::id::{Life, LinkId, NodeId};
use crate::member::{Fact, Known, Loss};
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::string::String;
use bytes::Bytes;
use clock::Clock;
use core::net::SocketAddr;
use detector::Detector;
use env::{Env, gossip};
use events::EventDelivery;
use join::Join;
use join::identity::AdmissionHook;
use relay::Relay;
use relayed_shapes::RelayedShapes;
use rpc::Rpc;
use upgrade::Agreement;

/// The identity that a node advertises when it starts.
#[derive(Clone, Debug)]
pub struct Me {
    /// The node id and boot number. While joining, the engine raises the boot number above any that the seeds
    /// know for this id.
    pub life: Life,
    /// The address at which other nodes can reach this node.
    pub address: SocketAddr,
    /// The node kind, at most 255 bytes.
    pub kind: String,
    /// Application-defined member info, at most 4 KiB.
    pub info: Bytes,
}

/// The stage of this node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// `join` has not been called yet.
    Idle,
    /// Looking for a cluster.
    Joining { must_join: bool },
    /// A member of a cluster, possibly as its only node.
    Member,
    /// The node has left the cluster.
    Left,
}

/// The sans-IO protocol engine of one node. See the [module documentation](self) for an overview.
#[derive(Debug)]
pub struct Engine {
    env: Env,
    clock: Clock,
    join: Join,
    detector: Detector,
    events: EventDelivery,
    rpc: Rpc,
    relay: Relay,
    relayed_shapes: RelayedShapes,
    agreement: Agreement,
}

impl Engine {
    /// Creates an engine. All its random choices are derived from `seed`.
    pub fn new(now: Instant, config: Config, me: Me, seed: u64) -> Engine {
        let claim = Claim {
            life: me.life,
            incarnation: 0,
            revision: 0,
            left: false,
            ready: false,
            address: me.address,
            kind: me.kind,
            info: me.info,
        };
        Engine {
            events: EventDelivery::new(now, &config, me.life),
            detector: Detector::new(now, &config),
            env: Env::new(now, config, claim, seed),
            clock: Clock::new(now),
            join: Join::new(),
            rpc: Rpc::default(),
            relay: Relay::default(),
            relayed_shapes: RelayedShapes::default(),
            agreement: Agreement::default(),
        }
    }

    /// Sets the admission rule. The rule is called with the membership claim and the certificate names of
    /// each peer that connects directly.
    ///
    /// An error refuses the peer, and its text is sent as the reason. The rule runs while the engine handles
    /// an input, so it must return quickly.
    pub fn admit_by(&mut self, rule: impl Fn(&Claim, &[String]) -> Result<(), String> + Send + 'static) {
        self.join.rule = Some(AdmissionHook(Box::new(rule)));
    }

    /// Returns the next output. Call this repeatedly until it returns [`Output::Wait`].
    pub fn poll_output(&mut self, now: Instant) -> Output {
        self.advance_time(now);
        if core::mem::take(&mut self.events.window_outdated) {
            self.events.update_window(&mut self.env);
        }
        if core::mem::take(&mut self.env.needs_dial) {
            self.dial_members();
        }
        if now >= self.env.gossip.batch.next_flush() {
            gossip::flush(&mut self.env);
        }
        // Deadlock probes and `Ended` outputs are evaluated only when the output queue is empty, so that they
        // come after all outputs that they depend on.
        while !self.env.out.is_empty()
            || self.rpc.follow_probes(&mut self.env)
            || self.events.report_ends(&mut self.env)
        {
            if let Some(output) = self.env.out.pop_front()
                && !self.relay.divert_tunnel_output(&mut self.env, &output)
            {
                self.set_now(now);
                return output;
            }
        }
        Output::Wait(self.next_wakeup())
    }

    /// Returns whether an output other than [`Output::Wait`] is queued.
    pub fn has_output(&self) -> bool {
        !self.env.out.is_empty()
    }

    /// Returns this node's own membership record.
    pub fn me(&self) -> &Claim {
        self.env.members.me()
    }

    /// Returns all members of the view, including this node, sorted by id.
    pub fn view(&self) -> impl Iterator<Item = &Claim> {
        self.env.members.view()
    }

    /// Returns the version of the view, which increases with each change.
    pub fn view_version(&self) -> u64 {
        self.env.members.version()
    }

    /// Returns the version vector: the highest contiguous sequence number of each origin, including this
    /// node.
    pub fn vector(&self) -> Vector {
        self.events.history.vector()
    }

    /// Returns the peer of each active link, and the positions that the peer has reported on that link in the
    /// events of other origins than this node.
    pub fn peer_positions(&self) -> impl Iterator<Item = (Life, &Vector)> {
        self.env.links.values().filter_map(|link| Some((link.active_peer()?, &link.flow.positions)))
    }

    /// Returns how many of this node's own events a peer has not acknowledged.
    pub fn unacknowledged_by(&self, node: NodeId) -> u64 {
        let emitted = self.position(self.env.own_life());
        self.env.peers.get(&node).map_or(0, |peer| emitted.saturating_sub(peer.acked))
    }

    /// Returns a peer that has reported, since the last call, that it had removed this node from its view.
    pub fn take_removal(&mut self) -> Option<NodeId> {
        self.env.removed_by.take()
    }

    /// Returns the part of the type table of `origin` that this node has.
    pub fn types_of(&self, origin: Life) -> &[TypeEntry] {
        self.events.types.get(&origin).map_or(&[], |types| types)
    }

    /// Returns the highest contiguous sequence number received from `origin`.
    pub fn position(&self, origin: Life) -> u64 {
        self.events.history.position(origin)
    }

    /// Returns whether a process departed so long ago that its events are no longer retained.
    pub fn is_expired(&self, origin: Life) -> bool {
        self.events.is_expired(&self.env, origin)
    }

    /// Returns whether a process departed so long ago that members no longer list it. The time of departure
    /// comes from this node's own records or from a snapshot donor.
    pub fn is_forgotten(&self, origin: Life) -> bool {
        let age = self.events.recorded_age(&self.env, origin);
        age.is_some_and(|age| age >= self.env.config.forget_after * 2) && !self.env.members.is_alive(origin)
    }

    /// Returns the most complete summary that this node has of an origin's events.
    #[doc(hidden)]
    pub fn emitter(&self, origin: Life) -> Option<&Emitter> {
        self.events.emitters.get(origin)
    }

    /// Returns the record of another current or former member.
    pub fn known_of(&self, node: NodeId) -> Option<&Known> {
        self.env.members.get(node)
    }

    /// Returns all other current and former members, sorted by id.
    pub fn known(&self) -> impl Iterator<Item = &Known> {
        self.env.members.known()
    }

    /// Returns a node's diagnostic history, oldest entry first.
    pub fn facts(&self, node: NodeId) -> impl Iterator<Item = &Fact> {
        self.detector.evidence.facts(node)
    }

    /// Returns why no frames arrive from another node, if there has been a link to it.
    pub fn loss_of(&self, node: NodeId) -> Option<Loss> {
        self.env.peers.get(&node)?.direct_link.loss(self.env.now)
    }

    /// Returns whether another node has closed its link, and its host still refuses new ones.
    pub fn has_exited(&self, node: NodeId) -> bool {
        self.env.peers.get(&node).is_some_and(|peer| peer.direct_link.has_exited())
    }

    /// Returns whether another node has refused a send because it is stopping.
    pub fn is_stopping(&self, node: NodeId) -> bool {
        self.env.peers.get(&node).is_some_and(|peer| peer.is_stopping)
    }

    /// Returns whether so many observers have lost contact with a node that it must refute their reports to
    /// stay in the view.
    pub fn is_suspected(&self, node: NodeId) -> bool {
        self.detector.evidence.is_suspected(node)
    }

    /// Returns whether the peer's `Hello` has been accepted on this link.
    pub fn is_greeted(&self, link: LinkId) -> bool {
        self.env.links.get(&link).is_some_and(|link| link.peer().is_some())
    }

    /// Returns the number of active links.
    pub fn links_in_use(&self) -> usize {
        self.env.peers.values().filter(|peer| peer.link.is_some()).count()
    }

    /// Returns whether there is an active link to a node.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.env.link_to(node).is_some()
    }

    /// Returns the engine's counters.
    pub fn counters(&self) -> Counters {
        self.env.counters
    }

    /// Returns the memory used by the event history, in bytes.
    pub fn history_bytes(&self) -> usize {
        self.events.history.bytes()
    }

    /// Returns whether this node is still waiting for the member that admitted it to test its advertised
    /// address. A member that has called [`Engine::decline_dial_backs`] does not perform this test.
    pub fn awaits_dial_back(&self) -> bool {
        self.join.awaits_dial_back(&self.env)
    }

    /// Returns the node that was reached through the first working seed address.
    pub fn seed_node(&self) -> Option<NodeId> {
        self.join.seeds.iter().find_map(|seed| seed.leads_to)
    }

    /// Returns the address of another process with this node's id, while this node is waiting for it to exit.
    pub fn id_in_use(&self) -> Option<SocketAddr> {
        self.join.duplicates.running()
    }

    /// Returns the addresses of the other nodes that are waiting to found a cluster with this node.
    pub fn joiners(&self) -> impl Iterator<Item = SocketAddr> {
        self.join.founding.joiners.keys().copied()
    }
}
