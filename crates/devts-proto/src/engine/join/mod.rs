//! Joins a cluster through seed addresses.
//!
//! Seeds are dialled for as long as the node runs, so that separate clusters merge when they can reach each
//! other. A joiner founds its own cluster only after every seed has been tried.
//!
//! The member that admits a joiner is its *sponsor*. It sends the joiner a *welcome*, which holds the initial
//! event positions and the possible snapshot donors. The engine's `welcome` module applies it and completes
//! the join.

pub(super) mod dial_back;
pub(super) mod duplicate_id;
pub(super) mod founding;
pub(super) mod handshake;
pub(super) mod identity;
pub(super) mod other_cluster;

use super::env::Env;
use super::env::link::{DialPurpose, Link, Phase};
use super::env::peer::Backoff;
use super::{CloseReason, DialFailure, Output, Stage, Target};
use crate::claim::{Claim, Vector};
use crate::id::{Life, LinkId, NodeId};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use duplicate_id::Duplicates;
pub(super) use founding::Admits;
use founding::{Founding, ROUND_INTERVAL, one_is_majority};
use identity::AdmissionHook;

/// Maximum backoff between dials of a seed while this node is alone.
const MAX_BACKOFF_ALONE: Duration = Duration::from_secs(5);
/// Maximum backoff between dials of a silent seed, if its node may found a cluster by itself.
/// That node waits for one round after its start, and may not know this one.
const MAX_BACKOFF_FOUNDER: Duration = Duration::from_millis(ROUND_INTERVAL.as_millis() as u64 / 2);
/// Maximum delay between lookups of a name that has never resolved.
const LOOKUP_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between repeated notices to the user that this node is refused, or that an older process
/// has its id.
const NOTICE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of seeds dialled concurrently.
const PARALLEL_DIALS: usize = 8;
/// How long to wait for a `Hello` from a newly resolved address before dialling the same seed again in
/// parallel.
const HELLO_DELAY: Duration = Duration::from_millis(500);

/// The state of joining, and of the seed addresses after the join.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) seeds: Vec<Seed>,
    /// Other processes with this node's id, tracked only while joining.
    pub(super) duplicates: Duplicates,
    pub(super) founding: Founding,
    /// A newer process with this node's id was discovered. This node notifies it and then stops.
    pub(super) found_newer_process: bool,
    /// When an older process with this node's id was last reported.
    pub(super) duplicate_reported_at: Option<Instant>,
    /// When a refusal by other members was last reported.
    pub(super) refusal_reported_at: Option<Instant>,
    pub(super) admits: Admits,
    /// The user's admission rule.
    pub(super) rule: Option<AdmissionHook>,
    /// No peer has verified this node's advertised address yet.
    pub(super) wants_dial_back: bool,
    /// Whether this node tests the advertised addresses of peers that ask for it.
    pub(super) dials_back: bool,
    /// The sponsor whose dial-back result is pending.
    pub(super) dial_back_by: Option<Life>,
    /// The welcomes that have been partly received. There is one per link, since several members may admit
    /// this node at once.
    pub(super) partial_welcomes: SortedMap<LinkId, PartialWelcome>,
    /// The members remember no previous process of this node. See [`crate::Engine::was_away`].
    pub(super) was_away: bool,
    /// Whether [`crate::Engine::restore`] has been called, even with an empty vector.
    pub(super) is_restored: bool,
    /// See [`crate::Engine::prefer_missed_events`].
    pub(super) prefers_events: bool,
    /// See [`crate::Engine::fetches_missed_events`].
    pub(super) fetches_events: bool,
    /// The sponsor's version vector, until the caller takes it.
    pub(super) baseline: Vector,
}

impl Join {
    pub(super) fn new() -> Join {
        Join {
            seeds: Vec::new(),
            duplicates: Duplicates::default(),
            founding: Founding::default(),
            found_newer_process: false,
            duplicate_reported_at: None,
            refusal_reported_at: None,
            admits: Admits::All,
            rule: None,
            wants_dial_back: true,
            dials_back: true,
            dial_back_by: None,
            partial_welcomes: SortedMap::new(),
            was_away: false,
            is_restored: false,
            prefers_events: false,
            fetches_events: false,
            baseline: Vector::new(),
        }
    }
}

/// The data that a member sends to a joiner when it admits it.
#[derive(Debug, Default)]
pub(super) struct Welcome {
    pub(super) baseline: Vec<(Life, u64)>,
    pub(super) donors: Vec<NodeId>,
    pub(super) remembered: Vec<Claim>,
}

/// A partially received welcome, and the membership claims that arrived with it.
#[derive(Debug, Default)]
pub(super) struct PartialWelcome {
    pub(super) welcome: Welcome,
    pub(super) claims: Vec<Claim>,
}

/// A seed address from the user, or the address of a member that can admit this node.
#[derive(Clone, Debug)]
pub(super) struct Seed {
    to: Target,
    redial: Backoff,
    pub(super) leads_to: Option<NodeId>,
    /// When a dial of the seed last reached the member in `leads_to`. The seed is rechecked periodically,
    /// since a name can resolve to nodes of several clusters that should merge.
    checked_at: Instant,
    status: SeedStatus,
    /// The highest-ranking result of the current series of dials. Each dial can reach another node, so this
    /// becomes `status` only when a dial finds no new address.
    pending_status: SeedStatus,
    /// The addresses that this seed has resolved to while joining. Each new address triggers another dial.
    resolved_addresses: SortedSet<SocketAddr>,
    /// The deadline for that additional dial.
    extra_dial_at: Option<Instant>,
    /// Whether the seed has been reported as unusable after the join.
    is_reported: bool,
}

/// Whether a joiner can enter a cluster through a seed. When results differ, later variants take precedence.
#[derive(Clone, Debug)]
pub(super) enum SeedStatus {
    /// No member responded.
    NoResponse,
    /// The seed leads to this node itself, or to a node that is already connected.
    Linked,
    /// Undecided: the seed has not been dialled yet, or a member responded without admitting this node.
    /// Prevents founding a cluster.
    Undecided,
    /// The seed leads to another cluster, or to a node that this node refuses. The contained output explains
    /// the problem, and is emitted if no other seed works.
    Unusable(Output),
}

impl SeedStatus {
    fn rank(&self) -> u8 {
        match self {
            SeedStatus::NoResponse => 0,
            SeedStatus::Linked => 1,
            SeedStatus::Undecided => 2,
            SeedStatus::Unusable(_) => 3,
        }
    }
}

impl Seed {
    pub(super) fn new(to: Target, redial: Backoff) -> Seed {
        Seed {
            to,
            checked_at: redial.at,
            redial,
            leads_to: None,
            status: SeedStatus::Undecided,
            pending_status: SeedStatus::NoResponse,
            resolved_addresses: SortedSet::new(),
            extra_dial_at: None,
            is_reported: false,
        }
    }

    /// Returns whether this entry is a member's address rather than a user's seed, and has already been
    /// tried.
    fn is_dialled_member(&self) -> bool {
        matches!(self.to, Target::Address(_)) && !matches!(self.status, SeedStatus::Undecided)
    }
}

impl Join {
    /// Dials the seeds that are due. Seeds that lead to no member are retried with backoff, and seeds that do
    /// lead to a member are rechecked periodically.
    pub(super) fn dial_seeds(&mut self, env: &mut Env) {
        let now = env.now;
        if matches!(env.stage, Stage::Idle | Stage::Left) {
            return;
        }
        // Joining now would displace another process with this id, which may still be running.
        if env.is_joining() && self.await_duplicate(env) {
            return;
        }
        self.run_election_round(env);
        let in_progress = seeds_in_progress(env);
        let dials = (0..self.seeds.len()).map(|index| (self.seed_next_dial(env, index, &in_progress), index));
        let mut due: Vec<(Instant, usize)> = dials.filter(|(at, _)| *at <= now).collect();
        // Longest waiting first, so that unresponsive addresses cannot starve the other seeds.
        due.sort_unstable();
        due.truncate(PARALLEL_DIALS.saturating_sub(in_progress.len()));
        for (_, index) in due {
            match self.seed_leads_to_member(env, index) {
                true => self.seeds[index].checked_at = now,
                false => self.back_off_seed(env, index),
            }
            self.seeds[index].extra_dial_at = None;
            env.dial(DialPurpose::Seed(index), self.seeds[index].to);
        }
    }

    /// Returns the time at which a seed is next due. After the join, only the user's seeds are dialled.
    fn seed_next_dial(&self, env: &Env, index: usize, in_progress: &[usize]) -> Instant {
        let seed = &self.seeds[index];
        let extra_dial_at = seed.extra_dial_at.filter(|_| env.is_joining() && !is_being_admitted(env));
        let at = match self.seed_leads_to_member(env, index) {
            _ if in_progress.contains(&index) => Instant::NEVER,
            _ if env.stage == Stage::Member && seed.is_dialled_member() => Instant::NEVER,
            true => seed.checked_at + env.config.redial.1,
            false => seed.redial.at,
        };
        at.min(extra_dial_at.unwrap_or(Instant::NEVER))
    }

    /// Records the address that a seed dial connected to. If it is new, a joiner dials the seed again, since
    /// a name can resolve to several nodes.
    pub(super) fn record_seed_address(&mut self, env: &Env, id: LinkId) {
        let link = env.links.get(&id).filter(|_| env.is_joining());
        let Some((DialPurpose::Seed(index), to)) = link.and_then(|link| link.purpose.zip(link.remote)) else {
            return;
        };
        let seed = &mut self.seeds[index];
        if seed.resolved_addresses.len() < env.config.max_members && seed.resolved_addresses.insert(to) {
            seed.extra_dial_at = Some(env.now + HELLO_DELAY);
        }
    }

    /// Returns whether the seed last led to a member of the view.
    fn seed_leads_to_member(&self, env: &Env, index: usize) -> bool {
        self.seeds[index].leads_to.is_some_and(|node| env.members.alive(node).is_some())
    }

    /// Returns the time at which the next seed dial is due, respecting the limit on concurrent dials.
    pub(super) fn next_seed_dial(&self, env: &Env) -> Instant {
        if let Some(due) = self.duplicates.due() {
            return due;
        }
        let in_progress = seeds_in_progress(env);
        let seeds = if in_progress.len() < PARALLEL_DIALS { self.seeds.len() } else { 0 };
        let dials = (0..seeds).map(|seed| self.seed_next_dial(env, seed, &in_progress));
        dials.fold(self.next_round(env), Instant::min)
    }

    fn back_off_seed(&mut self, env: &mut Env, index: usize) {
        let now = env.now;
        let mut longest = max_seed_backoff(env);
        let is_silent = matches!(self.seeds[index].status, SeedStatus::NoResponse | SeedStatus::Undecided);
        if is_silent && one_is_majority(env) {
            longest = longest.min(MAX_BACKOFF_FOUNDER);
        }
        let jitter = env.rng.below(512);
        self.seeds[index].redial.back_off(now, longest, jitter);
    }

    /// Records the result of a seed dial. It takes effect when the link closes.
    pub(super) fn record_seed_result(&mut self, index: usize, result: SeedStatus) {
        let seed = &mut self.seeds[index];
        if result.rank() > seed.pending_status.rank() {
            seed.pending_status = result;
        }
    }

    /// Marks the seed dials in progress as inconclusive after this process was suspended. The dialled nodes
    /// may have timed out the handshake during the suspension.
    pub(super) fn forgive_suspension(&mut self, env: &Env) {
        seeds_in_progress(env)
            .into_iter()
            .for_each(|index| self.record_seed_result(index, SeedStatus::Undecided));
    }

    /// Handles the failure or closing of a link to a seed. A joiner decides whether the seed is usable only
    /// when the last concurrent dial of that seed has finished.
    pub(super) fn on_seed_link_closed(&mut self, env: &mut Env, index: usize, why: DialFailure) {
        let now = env.now;
        let longest = max_seed_backoff(env);
        let leads_to_member = self.seed_leads_to_member(env, index);
        let is_last = env.links.values().all(|link| link.purpose != Some(DialPurpose::Seed(index)));
        let seed = &mut self.seeds[index];
        // The name may lead to further nodes. Keep the seed undecided, so that no cluster is founded before
        // they are tried.
        if env.is_joining() && (seed.extra_dial_at.is_some() || !is_last) {
            seed.status = SeedStatus::Undecided;
            seed.extra_dial_at = seed.extra_dial_at.map(|_| now);
        } else if why == DialFailure::Unresolved {
            // Names often fail to resolve while machines are starting. Treat the seed as untried and retry
            // soon.
            seed.status = SeedStatus::Undecided;
            seed.redial.at = seed.redial.at.min(now + LOOKUP_RETRY_DELAY);
        } else {
            seed.status = core::mem::replace(&mut seed.pending_status, SeedStatus::NoResponse);
            match seed.status {
                SeedStatus::Linked if leads_to_member => {}
                // The name may soon resolve to other nodes.
                SeedStatus::Linked => seed.redial.at = now + longest,
                _ => seed.leads_to = None,
            }
        }
        self.dial_seeds(env);
        self.found_if_alone(env);
    }

    /// Adds the address of a member that can admit this node to the seeds, and dials it immediately.
    pub(super) fn join_through(&mut self, env: &mut Env, member: SocketAddr) {
        let to = Target::Address(member);
        let redial = Backoff::at(env.now, env.config.redial.0);
        // Bounded, since any peer can supply addresses.
        let has_room = self.seeds.len() < env.config.max_members;
        match self.seeds.iter_mut().find(|seed| seed.to == to) {
            Some(known) => (known.status, known.redial) = (SeedStatus::Undecided, redial),
            None if has_room => self.seeds.push(Seed::new(to, redial)),
            None => {}
        }
        self.dial_seeds(env);
    }

    /// Dials back a member that has contacted this joiner, unless another member is already admitting it.
    ///
    /// Each address is added only once. A member that is unreachable, for example behind a firewall, thus
    /// counts as an unresponsive seed and cannot block founding by dialling repeatedly.
    pub(super) fn on_member_discovered(&mut self, env: &mut Env, member: SocketAddr) {
        let to = Target::Address(member);
        if !self.seeds.iter().any(|seed| seed.to == to) && !is_being_admitted(env) {
            self.join_through(env, member);
        }
    }

    /// Postpones a seed that responded, while this node looks for another process with its id.
    pub(super) fn postpone_seed(&mut self, env: &mut Env, index: usize) {
        self.seeds[index].status = SeedStatus::Undecided;
        self.record_seed_result(index, SeedStatus::Undecided);
        self.back_off_seed(env, index);
    }

    /// Resets the backoff and dials all seeds, once the other process with this node's id is gone.
    pub(super) fn resume_seeds(&mut self, env: &mut Env) {
        self.seeds.iter_mut().for_each(|seed| seed.redial = Backoff::at(env.now, env.config.redial.0));
        self.dial_seeds(env);
    }

    /// Follows a redirect from an older process with this node's id to a member that can admit this node.
    ///
    /// The seed stays undecided, so that no cluster is founded while the older process is running.
    pub(super) fn follow_redirect(&mut self, env: &mut Env, index: usize, to: SocketAddr) {
        self.record_seed_result(index, SeedStatus::Undecided);
        self.join_through(env, to);
    }

    /// Closes a seed link if there is already a direct link to the same process. Returns whether it did.
    pub(super) fn close_redundant_seed_link(&mut self, env: &mut Env, id: LinkId, life: Life) -> bool {
        let Some(DialPurpose::Seed(index)) = env.links.get(&id).and_then(|link| link.purpose) else {
            return false;
        };
        let same = env.peers.get(&life.node).is_some_and(|peer| peer.life == life);
        let linked = same && env.direct_link_to(life.node).is_some_and(|other| other != id);
        if linked {
            // Clear the purpose, so that closing the link does not count as a failed dial.
            env.links.get_mut(&id).expect("the entry was looked up above").purpose = None;
            env.close(id, CloseReason::Duplicate);
            self.on_seed_reached(env, index, life.node);
        }
        linked
    }

    /// Records that a seed leads to the member `node`, and resets its backoff.
    pub(super) fn on_seed_reached(&mut self, env: &mut Env, index: usize, node: NodeId) {
        self.seeds[index].leads_to = Some(node);
        self.seeds[index].checked_at = env.now;
        self.seeds[index].status = SeedStatus::Linked;
        self.seeds[index].redial.delay = env.config.redial.0;
    }

    /// Resets the backoff of the seeds, if a new node in the place of the removed member could found a
    /// cluster. Any seed may have led there.
    ///
    /// The first dial is delayed, because the driver skips the addresses that are still in its view.
    pub(super) fn on_member_removed(&mut self, env: &Env) {
        if one_is_majority(env) {
            let delay = env.config.redial.0.min(MAX_BACKOFF_FOUNDER);
            for seed in &mut self.seeds {
                let is_due_sooner = (env.now..env.now + delay).contains(&seed.redial.at);
                seed.redial =
                    Backoff::at(if is_due_sooner { seed.redial.at } else { env.now + delay }, delay);
            }
        }
    }

    /// Returns whether every seed has been tried and no member is in the process of admitting this node.
    pub(super) fn seeds_are_tried(&self, env: &Env) -> bool {
        !self.seeds.iter().any(|seed| matches!(seed.status, SeedStatus::Undecided)) && !is_being_admitted(env)
    }

    /// Founds a cluster once every seed has been tried without reaching a member.
    ///
    /// If a seed led to another cluster, that is reported to the user and no cluster is founded. With
    /// `must_join`, a cluster is never founded, and the report is withheld while an unresponsive seed could
    /// still lead to a member.
    pub(super) fn found_if_alone(&mut self, env: &mut Env) {
        if !env.is_joining() || env.config.expect > 0 || !self.seeds_are_tried(env) {
            return;
        }
        let must_join = env.stage == (Stage::Joining { must_join: true });
        if must_join && self.seeds.iter().any(|seed| matches!(seed.status, SeedStatus::NoResponse)) {
            return;
        }
        if let Some(report) = self.unusable_seed() {
            env.out.push_back(report);
        } else if !must_join {
            founding::found(env);
        }
    }

    /// Returns the report about a seed address that cannot be used to join.
    fn unusable_seed(&self) -> Option<Output> {
        self.seeds.iter().find_map(|seed| match &seed.status {
            SeedStatus::Unusable(report) => Some(report.clone()),
            _ => None,
        })
    }

    /// Returns whether each of the user's seed addresses leads to this node or to a member.
    pub(super) fn are_seeds_linked(&self, env: &Env) -> bool {
        self.seeds.iter().enumerate().all(|(index, seed)| {
            matches!(seed.to, Target::Address(_))
                || matches!(seed.status, SeedStatus::Linked)
                || self.seed_leads_to_member(env, index)
        })
    }

    /// Closes all links that introduced this node with its old boot number, and redials the seeds.
    pub(super) fn restart_handshakes(&mut self, env: &mut Env) {
        let introduced = env.links.values_mut().filter(|link| link.phase != Phase::Dialling);
        let introduced: Vec<_> = introduced.map(|link| (link.id, link.purpose.take())).collect();
        for (link, purpose) in introduced {
            if let Some(DialPurpose::Seed(seed)) = purpose {
                self.seeds[seed].status = SeedStatus::Undecided;
                self.seeds[seed].redial.at = env.now;
                self.record_seed_result(seed, SeedStatus::Undecided);
            }
            env.close(link, CloseReason::Gone);
        }
    }
}

/// Returns the maximum backoff between dials of a seed that leads to no member.
fn max_seed_backoff(env: &Env) -> Duration {
    let is_alone = || env.members.others().all(|member| member.address == env.members.me().address);
    let longest = if founding::founds_by_majority(env) || founding::is_in_minority(env) {
        ROUND_INTERVAL
    } else if env.is_joining() || is_alone() {
        // A joiner counts as alone even if its view has another member, which may no longer be able to admit
        // it.
        MAX_BACKOFF_ALONE
    } else {
        env.config.redial.1
    };
    longest.min(env.config.redial.1)
}

/// Returns whether a member has responded at a seed address and is about to admit this joiner.
fn is_being_admitted(env: &Env) -> bool {
    let is_seed = |link: &Link| matches!(link.purpose, Some(DialPurpose::Seed(_)));
    let answers = |link: &Link| link.peer().is_some();
    env.links.values().any(|link| is_seed(link) && answers(link))
}

/// Returns the seeds with a dial or handshake in progress.
fn seeds_in_progress(env: &Env) -> Vec<usize> {
    let opening = env.links.values().filter(|link| !link.is_active());
    let seed = |link: &Link| if let Some(DialPurpose::Seed(seed)) = link.purpose { Some(seed) } else { None };
    opening.filter_map(seed).collect()
}

#[cfg(test)]
mod tests;
