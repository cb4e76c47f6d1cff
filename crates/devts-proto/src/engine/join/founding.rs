//! Founds a cluster by majority vote, when [`Config::expect`] is set.
//!
//! Joiners discover each other through their seed addresses and elect one of them to found the cluster. A
//! vote is a lease that binds the voter for [`VOTE_LEASE`]. Votes are not persisted, so two candidates can
//! hold a majority at the same time only if a voter restarts.
//!
//! If more nodes start than are expected, several disjoint majorities of the expected number exist. Joiners
//! then contact each other in every round, and a candidate first tries to win a majority of those present.
//! That makes a second cluster unlikely but not impossible, and two clusters merge as usual.
//!
//! [`Config::expect`]: crate::config::Config::expect

use super::{Join, handshake};
use crate::claim::GUEST;
use crate::cluster_record::IdState;
use crate::engine::env::Env;
use crate::engine::env::link::{DialPurpose, Link};
use crate::engine::{CloseReason, Output, Refusal, Stage, Target};
use crate::id::{Life, LinkId, NodeId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::wire::{FOUNDS_BY_MAJORITY, Hello, SEES_MAJORITY, VOTE};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// How long a vote binds its voter. The candidate counts from the time of its request, so a vote expires at
/// the candidate before it does at the voter.
const VOTE_LEASE: Duration = Duration::from_secs(5);
/// Interval between election rounds. It also caps the backoff of seed dials during founding.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a joiner counts as present after its last `Hello`. This is long because dials of a DNS name with
/// many addresses reach each node only occasionally.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a candidate with a lower address is preferred after its last `Hello`.
const PREFERENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent vote requests.
const PARALLEL_VOTE_REQUESTS: usize = 32;

/// A joiner's election state.
#[derive(Debug, Default)]
pub(crate) struct Founding {
    round_at: Instant,
    pub(crate) joiners: SortedMap<SocketAddr, Joiner>,
    /// Whether the known joiners, including this node, formed a majority in the last round.
    sees_majority: bool,
    /// The candidate that holds this node's vote, and when the vote expires.
    voted_for: Option<(Life, Instant)>,
    /// The votes for this node and their expiry times. Keyed by node id, so that a voter that restarts at
    /// another address counts once.
    votes: SortedMap<NodeId, Instant>,
    /// When this node first stood as a candidate.
    candidate_since: Option<Instant>,
    /// The time from which this node may found a cluster without an election, if the user allows that.
    pub(crate) alone_at: Option<Instant>,
    /// See [`crate::Engine::found_at_once`].
    pub(crate) skips_election: bool,
}

#[derive(Debug)]
pub(crate) struct Joiner {
    node: NodeId,
    last_hello_at: Instant,
    sees_majority: bool,
    requested_at: Instant,
}

impl Join {
    /// Returns the election feature bits for this node's `Hello`.
    ///
    /// A majority is announced as soon as it is known, not only from the next round on. Otherwise joiners
    /// with higher addresses could stand before they hear of this one, and a split vote lasts a whole term.
    pub(crate) fn founding_features(&self, env: &Env) -> u64 {
        match founds_by_majority(env) {
            true if is_majority(env, self.founding.joiners.len()) => FOUNDS_BY_MAJORITY | SEES_MAJORITY,
            true => FOUNDS_BY_MAJORITY,
            false => 0,
        }
    }

    /// Returns the time at which the next election round is due.
    pub(crate) fn next_round(&self, env: &Env) -> Instant {
        if founds_by_majority(env) { self.founding.round_at } else { Instant::NEVER }
    }

    /// Runs an election round if one is due.
    ///
    /// This node stands as a candidate only after seeing a majority in two consecutive rounds, which gives a
    /// joiner with a lower address time to appear.
    pub(crate) fn run_election_round(&mut self, env: &mut Env) {
        let now = env.now;
        if now < self.next_round(env) {
            return;
        }
        if self.founding.skips_election {
            return found(env);
        }
        self.founding.round_at = now + ROUND_INTERVAL;
        self.founding.joiners.retain(|_, joiner| now < joiner.last_hello_at + PRESENCE_TIMEOUT);
        let sees_majority = is_majority(env, self.founding.joiners.len());
        let before = core::mem::replace(&mut self.founding.sees_majority, sees_majority);
        self.add_resolved_addresses_as_seeds(env);
        // A node that is a majority by itself would found a cluster of its own beside the wrong seed address.
        if self.founding.joiners.is_empty()
            && sees_majority
            && self.seeds_are_tried(env)
            && let Some(report) = self.unusable_seed()
        {
            return env.out.push_back(report);
        }
        let life = env.own_life();
        let address = env.members.me().address;
        // A single instance without seed addresses has no other candidate to wait for.
        let is_only_candidate = env.config.expect == 1 && self.seeds.is_empty();
        if (before || is_only_candidate) && sees_majority && self.may_vote_for(env, life, address) {
            // A candidate's own vote is a lease like any other, and is renewed each round.
            self.founding.voted_for = Some((life, now + VOTE_LEASE));
            self.founding.candidate_since.get_or_insert(now);
            self.request_votes(env);
            self.found_if_elected(env);
        }
        self.found_if_allowed_alone(env);
    }

    /// Founds the cluster without a majority, once [`Founding::alone_at`] has passed.
    ///
    /// A seed that leads to another cluster prevents this, because it indicates a wrong setting rather than
    /// an outage.
    fn found_if_allowed_alone(&mut self, env: &mut Env) {
        let is_due = self.founding.alone_at.is_some_and(|at| env.now >= at);
        let awaits_founder =
            self.founding.voted_for.is_some_and(|(life, until)| life != env.own_life() && env.now < until);
        if is_due
            && founds_by_majority(env)
            && !awaits_founder
            && self.unusable_seed().is_none()
            && self.seeds_are_tried(env)
        {
            found(env);
        }
    }

    /// Turns the addresses of a seed name into seeds of their own, if the name leads to more nodes than are
    /// expected.
    ///
    /// A name is dialled once per round, so most of its nodes would not hear of a candidate in time to prefer
    /// it, and groups that do not know of each other would each elect a founder.
    fn add_resolved_addresses_as_seeds(&mut self, env: &mut Env) {
        let names =
            self.seeds.iter().filter(|seed| seed.resolved_addresses.len() >= env.config.expect.max(2));
        let mut addresses: SortedSet<SocketAddr> =
            names.flat_map(|seed| &seed.resolved_addresses).copied().collect();
        for seed in &self.seeds {
            if let Target::Address(known) = seed.to {
                addresses.remove(&known);
            }
        }
        addresses.into_iter().for_each(|address| self.on_member_discovered(env, address));
    }

    /// Returns whether `votes` and this node's own are enough to found the cluster.
    ///
    /// A majority of the joiners that are present is required only for one [`VOTE_LEASE`], because some of
    /// them may have stopped or may be unable to vote.
    fn is_elected(&self, env: &Env, votes: usize) -> bool {
        let present = self.founding.joiners.len() + 1;
        let has_waited = self.founding.candidate_since.is_some_and(|since| env.now >= since + VOTE_LEASE);
        is_majority(env, votes) && (votes + 1 > present / 2 || has_waited)
    }

    fn request_votes(&mut self, env: &mut Env) {
        let now = env.now;
        let is_vote = |link: &&Link| matches!(link.purpose, Some(DialPurpose::Vote));
        let free = PARALLEL_VOTE_REQUESTS.saturating_sub(env.links.values().filter(is_vote).count());
        let Founding { joiners, votes, .. } = &mut self.founding;
        let due = joiners.iter_mut().filter(|(_, joiner)| {
            joiner.requested_at + ROUND_INTERVAL <= now
                && votes.get(&joiner.node).is_none_or(|until| *until <= now)
        });
        let asked: Vec<SocketAddr> = due
            .take(free)
            .map(|(address, joiner)| {
                joiner.requested_at = now;
                *address
            })
            .collect();
        for address in asked {
            env.dial(DialPurpose::Vote, Target::Address(address));
        }
    }

    /// Handles the response to a vote request and closes the link. Returns `false` if the link is not a vote
    /// request.
    pub(crate) fn on_vote_response(&mut self, env: &mut Env, id: LinkId, hello: &Hello) -> bool {
        let Some(link) = env.links.get(&id).filter(|link| link.purpose == Some(DialPurpose::Vote)) else {
            return false;
        };
        if hello.features & VOTE != 0 {
            // Measure from our request, which precedes the moment at which the voter started its own timer.
            self.founding.votes.insert(hello.life.node, link.since + VOTE_LEASE);
        }
        env.close(id, CloseReason::Unused);
        if founds_by_majority(env) && !hello.joining {
            // The voter is already a member, so join its cluster instead.
            self.join_through(env, hello.address);
        }
        self.found_if_elected(env);
        true
    }

    /// Founds the cluster if this node holds a majority of unexpired votes, including its own.
    fn found_if_elected(&mut self, env: &mut Env) {
        let counts = |until: &Instant| env.now < *until;
        let is_candidate =
            self.founding.voted_for.is_some_and(|(life, until)| life == env.own_life() && counts(&until));
        let votes = self.founding.votes.values().filter(|until| counts(until)).count();
        // Check the seeds again: a member may have made contact since the votes were requested.
        if founds_by_majority(env) && is_candidate && self.is_elected(env, votes) && self.seeds_are_tried(env)
        {
            found(env);
        }
    }

    /// Handles a `Hello` that arrives while this node is still joining. This node cannot admit the peer, but
    /// may vote for it.
    pub(crate) fn on_hello_while_joining(&mut self, env: &mut Env, id: LinkId, hello: &Hello) {
        self.report_if_duplicate_joiner(env, hello);
        let now = env.now;
        let me = env.members.me();
        // Only other joiners of the same kind count towards `expect`.
        let counts = hello.features & FOUNDS_BY_MAJORITY != 0
            && founds_by_majority(env)
            && hello.kind == me.kind
            && hello.life.node != me.life.node;
        if counts && self.founding.joiners.len() < env.config.max_members {
            let sees_majority = hello.features & SEES_MAJORITY != 0;
            let before = self.founding.joiners.get(&hello.address);
            let requested_at = before.map_or(Instant::ZERO, |joiner| joiner.requested_at);
            let joiner = Joiner { node: hello.life.node, last_hello_at: now, sees_majority, requested_at };
            self.founding.joiners.insert(hello.address, joiner);
        }
        if counts && hello.features & VOTE != 0 && self.may_vote_for(env, hello.life, hello.address) {
            self.founding.voted_for = Some((hello.life, now + VOTE_LEASE));
            let mut answer = self.own_hello(env, Some(hello.life.node), 0, 0);
            answer.features |= VOTE;
            env.send_hello(id, answer);
            return env.close(id, CloseReason::Unused);
        }
        handshake::refuse(env, id, Refusal::Leaving);
        let may_admit = match env.config.expect {
            0 => hello.kind != GUEST,
            // A member of another kind would not have this kind's state.
            _ => hello.kind == env.members.me().kind,
        };
        if !hello.joining && may_admit {
            self.on_member_discovered(env, hello.address);
        }
    }

    /// Returns whether this node may vote for `candidate`: its vote is free, all seeds have been tried, and
    /// no candidate with a lower address is known.
    ///
    /// A candidate that has voted for itself may still vote for another node. That is safe because a
    /// candidate does not found a cluster without its own vote.
    fn may_vote_for(&self, env: &Env, candidate: Life, address: SocketAddr) -> bool {
        let now = env.now;
        let me = env.members.me();
        let founding = &self.founding;
        let is_free = founding
            .voted_for
            .is_none_or(|(life, until)| now >= until || life == candidate || life == me.life);
        let is_lower = |(at, joiner): (&SocketAddr, &Joiner)| {
            joiner.sees_majority && *at < address && now < joiner.last_hello_at + PREFERENCE_TIMEOUT
        };
        let prefers_itself = is_majority(env, founding.joiners.len()) && me.address < address;
        is_free && !prefers_itself && !founding.joiners.iter().any(is_lower) && self.seeds_are_tried(env)
    }
}

/// Makes this node the first member of a new cluster.
pub(super) fn found(env: &mut Env) {
    env.stage = Stage::Member;
    env.advance_record(IdState::Draft, Vec::new());
    env.out.push_back(Output::Joined { donors: Vec::new() });
}

/// Returns whether this node is still joining and needs a majority to found a cluster.
pub(crate) fn founds_by_majority(env: &Env) -> bool {
    env.config.expect > 0 && env.stage == (Stage::Joining { must_join: false })
}

/// Returns whether this member sees no majority of the expected nodes. The missing nodes may be about to
/// found a second cluster.
pub(crate) fn is_in_minority(env: &Env) -> bool {
    env.stage == Stage::Member && !is_majority(env, others_of_kind(env))
}

/// Returns whether this node is a member of a cluster that any single node could found a second time.
pub(super) fn one_is_majority(env: &Env) -> bool {
    env.stage == Stage::Member && env.config.expect == 1
}

/// The joiners that a member admits.
#[derive(Debug)]
pub(crate) enum Admits {
    All,
    /// Only a joiner that gives this member a majority of the expected nodes.
    CompletingMajority,
    Only(Vec<NodeId>),
}

impl Admits {
    pub(crate) fn includes(&self, env: &Env, joiner: &Hello) -> bool {
        match self {
            Admits::All => true,
            Admits::CompletingMajority => {
                joiner.kind == env.members.me().kind && is_majority(env, others_of_kind(env) + 1)
            }
            Admits::Only(nodes) => nodes.contains(&joiner.life.node),
        }
    }
}

fn others_of_kind(env: &Env) -> usize {
    env.members.others().filter(|claim| claim.kind == env.members.me().kind).count()
}

/// Returns whether this node plus `others` are a majority of the expected nodes.
fn is_majority(env: &Env, others: usize) -> bool {
    others + 1 > env.config.expect / 2
}
