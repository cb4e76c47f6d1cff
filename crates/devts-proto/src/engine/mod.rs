//! The engine of one node: inputs and commands go in, outputs come out. `docs/internals/architecture.md` follows the main paths.
//!
//! There are four kinds of methods: inputs (`handle_*`, which cannot fail), commands (which can refuse with a typed error), outputs
//! ([`Engine::poll_output`], [`Engine::transmit`]) and views.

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
mod relay;
mod restore;
mod rpc;
mod stats;
mod transmit;
mod welcome;

pub use crate::claim::RunMark;
pub use output::*;
pub use rpc::RequestArgs;
pub use stats::{Feed, Lag, PeerStats, Queue, Tree, Unit, Way};

use crate::claim::{Claim, Vector};
use crate::config::Config;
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
use join::identity::Admission;
use relay::Relay;
use rpc::Rpc;

/// What a node tells others about itself when it starts.
#[derive(Clone, Debug)]
pub struct Me {
    /// Its id and boot number. While joining, the engine raises the boot number above those that seeds report for this id.
    pub life: Life,
    /// The address at which others reach it.
    pub address: SocketAddr,
    /// Its node kind, at most 255 bytes.
    pub kind: String,
    /// Its info, at most 4 KiB.
    pub info: Bytes,
}

/// The stage of this node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not joining yet.
    Idle,
    /// In no cluster yet.
    Joining { must_join: bool },
    /// In a cluster, perhaps one of its own.
    Member,
    /// It has left.
    Left,
}

/// The engine of one node. See the module. Each part below has one owner: the module of that name.
#[derive(Debug)]
pub struct Engine {
    env: Env,
    clock: Clock,
    join: Join,
    detector: Detector,
    events: EventDelivery,
    rpc: Rpc,
    relay: Relay,
}

impl Engine {
    /// An engine at `now`. All its random choices follow from `seed`.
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
            events: EventDelivery::new(&config, me.life),
            detector: Detector::new(now, &config),
            env: Env::new(now, config, claim, seed),
            clock: Clock::new(now),
            join: Join::new(),
            rpc: Rpc::default(),
            relay: Relay::default(),
        }
    }

    /// Sets the rule on peers: it gets the claim of each one that connects directly, and the names in its certificate. The error is the text for a
    /// refused peer. It is called while the engine handles an input, so it must be short.
    pub fn admit_by(&mut self, rule: impl Fn(&Claim, &[String]) -> Result<(), String> + Send + 'static) {
        self.join.rule = Some(Admission(Box::new(rule)));
    }

    /// The next output. A series ends with [`Output::Wait`].
    pub fn poll_output(&mut self, now: Instant) -> Output {
        self.pass_time(now);
        if core::mem::take(&mut self.events.window_outdated) {
            self.events.update_window(&mut self.env);
        }
        if core::mem::take(&mut self.env.lacks_link) {
            self.dial_members();
        }
        if now >= self.env.gossip.batch.next_flush() {
            gossip::flush(&mut self.env);
        }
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
        Output::Wait(self.next_call())
    }

    /// Whether there is an output other than [`Output::Wait`].
    pub fn has_output(&self) -> bool {
        !self.env.out.is_empty()
    }

    /// This node's own claim.
    pub fn me(&self) -> &Claim {
        self.env.members.me()
    }

    /// All members of the view, this node included, ascending by id.
    pub fn view(&self) -> impl Iterator<Item = &Claim> {
        self.env.members.view()
    }

    /// The version of the view. Each change raises it.
    pub fn view_version(&self) -> u64 {
        self.env.members.version()
    }

    /// For each origin, this node included, the last event received without a hole.
    pub fn vector(&self) -> Vector {
        self.events.history.vector()
    }

    /// The same for one origin.
    pub fn position(&self, origin: Life) -> u64 {
        self.events.history.position(origin)
    }

    /// Whether a life ended so long ago that its events are no longer kept.
    pub fn is_expired(&self, origin: Life) -> bool {
        self.events.is_expired(&self.env, origin)
    }

    /// Whether a life has been over for so long that members no longer list it, as this node has seen or a donor has just said.
    pub fn is_forgotten(&self, origin: Life) -> bool {
        let age = self.events.noted_age(&self.env, origin);
        age.is_some_and(|age| age >= self.env.config.forget_after * 2) && !self.env.members.is_alive(origin)
    }

    /// Everything known of another node.
    pub fn known_of(&self, node: NodeId) -> Option<&Known> {
        self.env.members.get(node)
    }

    /// All other nodes that are remembered, ascending by id.
    pub fn known(&self) -> impl Iterator<Item = &Known> {
        self.env.members.known()
    }

    /// The last facts about a node, the oldest first.
    pub fn facts(&self, node: NodeId) -> impl Iterator<Item = &Fact> {
        self.detector.evidence.facts(node)
    }

    /// Why nothing arrives from another node now, if there was a link to it.
    pub fn loss_of(&self, node: NodeId) -> Option<Loss> {
        self.env.peers.get(&node)?.direct_link.loss(self.env.now)
    }

    /// Whether another node has refused a send of this one, since it stops.
    pub fn is_stopping(&self, node: NodeId) -> bool {
        self.env.peers.get(&node).is_some_and(|peer| peer.is_stopping)
    }

    /// Whether enough observers have lost a node that it must refute.
    pub fn is_suspected(&self, node: NodeId) -> bool {
        self.detector.evidence.is_suspected(node)
    }

    /// Whether the peer of this link has identified itself.
    pub fn is_greeted(&self, link: LinkId) -> bool {
        self.env.links.get(&link).is_some_and(|link| link.peer().is_some())
    }

    /// The number of active links.
    pub fn links_in_use(&self) -> usize {
        self.env.peers.values().filter(|peer| peer.link.is_some()).count()
    }

    /// Whether there is an active link to a node.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.env.link_to(node).is_some()
    }

    /// The counters.
    pub fn counters(&self) -> Counters {
        self.env.counters
    }

    /// The memory of the event history, in bytes.
    pub fn history_bytes(&self) -> usize {
        self.events.history.bytes()
    }

    /// Whether this node's sponsor is still to report the result of its dial-back. Nodes of older versions never do.
    pub fn awaits_dial_back(&self) -> bool {
        self.join.awaits_dial_back(&self.env)
    }

    /// The node to which this node's seed addresses lead. Of several, that of the first address that leads to one.
    pub fn seed_node(&self) -> Option<NodeId> {
        self.join.seeds.iter().find_map(|seed| seed.leads_to)
    }

    /// The address of another process with this node's id, while this one waits for its end.
    pub fn id_in_use(&self) -> Option<SocketAddr> {
        self.join.duplicates.running()
    }

    /// The other nodes that wait to found a cluster with this one, by their addresses.
    pub fn joiners(&self) -> impl Iterator<Item = SocketAddr> {
        self.join.founding.joiners.keys().copied()
    }
}
