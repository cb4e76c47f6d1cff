//! Handles several processes that run with the same node id.
//!
//! Before a node joins, it looks for a *duplicate*, another process with the same id, and waits for as long
//! as that process responds. Two such processes can still both become members, when clusters merge or when
//! the joiner cannot reach the other process. The newer process then wins.
//!
//! The lookup is a `Hello` with boot number 0. The peer refuses a boot number below the highest known one,
//! and includes the newer process's address in the refusal.

use super::{Join, NOTICE_INTERVAL, handshake};
use crate::claim::Claim;
use crate::engine::env::Env;
use crate::engine::env::link::DialPurpose;
use crate::engine::{CloseReason, DialFailure, Output, Refusal, Stage, Target};
use crate::id::{Life, LinkId};
use crate::time::Instant;
use crate::wire::{Hello, ID_IS_FREE};
use alloc::format;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// How long a process that displaced another one is protected from being displaced itself. Without this, two
/// supervised processes would evict each other forever.
const DISPLACEMENT_PROTECTION: Duration = Duration::from_secs(600);
/// Number of dials before a duplicate counts as gone, to tolerate packet loss.
const MAX_ATTEMPTS: u8 = 2;

/// A joiner's knowledge of other processes with its node id.
#[derive(Debug, Default)]
pub(crate) struct Duplicates {
    /// All processes up to this boot number are known to be gone.
    gone: u64,
    lookup: Option<DuplicateLookup>,
    /// The address of the duplicate that caused the last refusal of this node, if a member refused this node
    /// in order to protect that duplicate from being displaced.
    protected: Option<SocketAddr>,
}

/// A possible duplicate that a seed has reported. No seed is dialled until the duplicate is gone.
#[derive(Debug)]
struct DuplicateLookup {
    boot: u64,
    /// The address at which the duplicate has responded.
    runs_at: Option<SocketAddr>,
    /// When to probe that address again.
    probe_at: Instant,
}

impl DuplicateLookup {
    fn new(boot: u64) -> DuplicateLookup {
        DuplicateLookup { boot, runs_at: None, probe_at: Instant::NEVER }
    }
}

impl Duplicates {
    /// Returns the time at which to probe the duplicate again, or `None` if this node is not looking for one.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.lookup.as_ref().map(|lookup| lookup.probe_at)
    }

    /// Returns the address of a running duplicate that this node is waiting for.
    pub(crate) fn running(&self) -> Option<SocketAddr> {
        self.lookup.as_ref()?.runs_at
    }
}

/// Turns a `Hello` into a lookup of the newest process with this node's id. The response is a refusal with
/// that process's address.
pub(crate) fn make_lookup_hello(hello: &mut Hello) {
    hello.life.boot = 0;
    hello.joining = false;
}

impl Join {
    /// Checks whether a dialled node is, or knows of, another process with this joiner's id. If so, closes
    /// the link, starts looking for that process and returns `true`.
    pub(crate) fn start_lookup_if_duplicate(&mut self, env: &mut Env, id: LinkId, hello: &Hello) -> bool {
        let me = env.own_life();
        let purpose = env.links.get(&id).and_then(|link| link.purpose);
        if let Some(DialPurpose::Duplicate { .. }) = purpose {
            close_lookup(env, id);
            // The lookup was accepted instead of refused, so that node knows of no duplicate.
            self.on_duplicate_gone(env);
            return true;
        }
        if !env.is_joining() {
            return false;
        }
        let is_duplicate = hello.life.node == me.node && hello.life != me;
        let boot = if is_duplicate { hello.life.boot } else { hello.highest_boot };
        let is_other = is_duplicate || boot != me.boot || handshake::boot_is_used(env, id, boot);
        let is_free = hello.features & ID_IS_FREE != 0;
        let Some(DialPurpose::Seed(seed)) = purpose else { return false };
        if self.duplicates.lookup.is_none() && (is_free || !is_other || boot <= self.duplicates.gone) {
            return false;
        }
        let target = env.links[&id].remote.map_or(self.seeds[seed].to, Target::Address);
        self.postpone_seed(env, seed);
        close_lookup(env, id);
        if self.duplicates.lookup.is_none() {
            self.duplicates.lookup = Some(DuplicateLookup::new(boot));
            env.dial(DialPurpose::Duplicate { at: None, tries: 1 }, target);
        }
        true
    }

    /// Handles a member's refusal to let this node displace another process with the same id, by waiting for
    /// that process to exit.
    ///
    /// Returns `false` if the refusal is final. A refusal is final when it is repeated for the same address,
    /// since the other process is then alive but unreachable from here.
    pub(crate) fn start_protected_lookup(
        &mut self,
        env: &mut Env,
        id: LinkId,
        at: Option<SocketAddr>,
    ) -> bool {
        let purpose = env.links.get(&id).and_then(|link| link.purpose);
        let (Some(DialPurpose::Seed(seed)), Some(at)) = (purpose, at) else { return false };
        let is_looking = self.duplicates.lookup.is_some();
        let is_final = !is_looking && self.duplicates.protected == Some(at);
        if !env.is_joining() || is_final || at == env.members.me().address {
            return false;
        }
        self.postpone_seed(env, seed);
        close_lookup(env, id);
        if !is_looking {
            self.duplicates.protected = Some(at);
            self.duplicates.lookup = Some(DuplicateLookup::new(0));
            dial_duplicate(env, at, 1);
        }
        true
    }

    /// Handles a refusal that answers a duplicate lookup. Returns `false` if the link is not such a lookup.
    pub(crate) fn on_lookup_refused(
        &mut self,
        env: &mut Env,
        id: LinkId,
        refusal: Refusal,
        address: Option<SocketAddr>,
    ) -> bool {
        let Some(DialPurpose::Duplicate { at, .. }) = env.links.get(&id).and_then(|link| link.purpose) else {
            return false;
        };
        close_lookup(env, id);
        if self.duplicates.lookup.is_none() {
            // This node has joined in the meantime.
            return true;
        }
        // `at` is the address that was probed, or `None` for a seed. `address` is where the refusal says that
        // the newest process is. If this node now listens there, the previous process must be gone.
        match (at, address) {
            (_, Some(address)) if address == env.members.me().address => self.on_duplicate_gone(env),
            (Some(at), Some(address)) if at == address => self.on_duplicate_running(env, at),
            (_, Some(address)) => dial_duplicate(env, address, 1),
            (Some(at), None) if refusal == Refusal::Leaving => self.on_duplicate_running(env, at),
            // An unrelated node now listens at that address.
            (Some(_), None) => self.on_duplicate_gone(env),
            // Inconclusive. The seeds are dialled again, which repeats the lookup.
            (None, None) => self.duplicates.lookup = None,
        }
        true
    }

    fn on_duplicate_running(&mut self, env: &mut Env, at: SocketAddr) {
        if let Some(lookup) = &mut self.duplicates.lookup {
            lookup.runs_at = Some(at);
            lookup.probe_at = env.now + env.config.redial_after;
            env.out.push_back(Output::IdInUse { address: at });
        }
    }

    /// Handles a duplicate lookup that got no response.
    pub(crate) fn on_lookup_failed(
        &mut self,
        env: &mut Env,
        at: Option<SocketAddr>,
        tries: u8,
        why: DialFailure,
    ) {
        match at {
            // A refused connection proves that the process is gone, while a timeout may be packet loss.
            Some(at) if why != DialFailure::Refused && tries < MAX_ATTEMPTS => {
                dial_duplicate(env, at, tries + 1)
            }
            Some(_) => self.on_duplicate_gone(env),
            None => self.duplicates.lookup = None,
        }
    }

    fn on_duplicate_gone(&mut self, env: &mut Env) {
        if let Some(lookup) = self.duplicates.lookup.take() {
            self.duplicates.gone = self.duplicates.gone.max(lookup.boot);
            self.resume_seeds(env);
        }
    }

    /// Probes a running duplicate if a probe is due. Returns `true` while this node is looking for a
    /// duplicate, during which no seed may be dialled.
    pub(crate) fn await_duplicate(&mut self, env: &mut Env) -> bool {
        let Some(lookup) = &mut self.duplicates.lookup else { return false };
        if let Some(at) = lookup.runs_at
            && lookup.probe_at <= env.now
        {
            lookup.probe_at = Instant::NEVER;
            dial_duplicate(env, at, 1);
        }
        true
    }

    /// Handles the discovery of a newer process with this node's id. If this node is a member, it dials the
    /// newer process once to notify it, and then stops regardless of the result.
    pub(crate) fn on_newer_process(&mut self, env: &mut Env, address: SocketAddr) {
        if env.stage != Stage::Member {
            let text = format!("it is at {address}");
            env.out.push_back(Output::Refused { refusal: Refusal::Superseded, text });
        } else if core::mem::replace(&mut self.found_newer_process, true) {
            // Already being handled, after a report from another member.
        } else if address == env.members.me().address {
            // The "newer" process ran at this address earlier, with a clock that was ahead. There is no
            // process to notify.
            yield_to_newer(env, address);
        } else {
            env.dial(DialPurpose::NewerDuplicate(address), Target::Address(address));
        }
    }

    /// Refuses a process that has been superseded, and includes the address of the newer process, which may
    /// be this node.
    pub(crate) fn refuse_older_process(&mut self, env: &mut Env, link: LinkId, older: Life, at: SocketAddr) {
        let me = env.members.me();
        let known = env.members.get(older.node).map(|known| known.claim.address);
        let younger = if older.node == me.life.node { Some(me.address) } else { known };
        if older.node == me.life.node {
            self.report_duplicate(env, older, at);
        }
        handshake::refuse_with_address(env, link, Refusal::Superseded, younger);
    }

    /// Reports the sender of a `Hello` if it is another joiner with this joiner's id. The two do not count
    /// towards each other's majority, so there may never be a member that could report them.
    pub(crate) fn report_if_duplicate_joiner(&mut self, env: &mut Env, hello: &Hello) {
        let me = env.members.me();
        if hello.joining && hello.life.node == me.life.node && hello.address != me.address {
            // As in a lookup, the boot number 0 stands for a process that waits to join.
            self.report_duplicate(env, Life { boot: 0, ..hello.life }, hello.address);
        }
    }

    /// Reports another process with this node's id, at most once per [`NOTICE_INTERVAL`].
    fn report_duplicate(&mut self, env: &mut Env, older: Life, address: SocketAddr) {
        if self.duplicate_reported_at.is_none_or(|at| env.now.since(at) >= NOTICE_INTERVAL) {
            self.duplicate_reported_at = Some(env.now);
            env.out.push_back(Output::Supersedes { older, address });
        }
    }
}

/// Returns [`ID_IS_FREE`] if no other process with the joiner's id is in the view, and 0 otherwise.
pub(crate) fn id_is_free_feature(env: &Env, joiner: Life) -> u64 {
    let other = env.members.alive(joiner.node).is_some_and(|claim| claim.life != joiner);
    if other || joiner.node == env.own_life().node { 0 } else { ID_IS_FREE }
}

/// Closes a lookup link, without counting that as a failed dial.
fn close_lookup(env: &mut Env, id: LinkId) {
    if let Some(link) = env.links.get_mut(&id) {
        link.purpose = None;
    }
    env.close(id, CloseReason::Duplicate);
}

fn dial_duplicate(env: &mut Env, at: SocketAddr, tries: u8) {
    env.dial(DialPurpose::Duplicate { at: Some(at), tries }, Target::Address(at));
}

/// Stops this node after the newer process was notified or proved unreachable.
pub(crate) fn yield_to_newer(env: &mut Env, address: SocketAddr) {
    if env.stage == Stage::Member {
        env.out.push_back(Output::Superseded { address });
    }
}

/// Returns the address of a member that can admit a newer process with this node's id.
///
/// This node cannot admit its own successor, but may be the only node that the successor knows. Each dial by
/// the successor is redirected to a different member, in case some members are unreachable.
pub(crate) fn sponsor_for_newer(env: &Env, hello: &Hello) -> Option<SocketAddr> {
    let me = env.own_life();
    let succeeds = hello.life.node == me.node && hello.life.boot > me.boot;
    if !succeeds || env.stage != Stage::Member {
        return None;
    }
    let admits = |claim: &&Claim| !claim.is_guest() && env.has_healthy_direct_link(claim.life.node);
    let sponsors: Vec<SocketAddr> = env.members.others().filter(admits).map(|claim| claim.address).collect();
    sponsors.get(hello.dial as usize % sponsors.len().max(1)).copied()
}

/// Returns whether a joiner would displace a live process that has itself recently displaced another one.
///
/// This happens if the two processes cannot reach each other.
pub(crate) fn would_displace_protected(env: &Env, hello: &Hello) -> bool {
    let evictor = env.members.get(hello.life.node).filter(|known| {
        known.evicted
            && known.claim.life != hello.life
            && env.now.since(known.since) < DISPLACEMENT_PROTECTION
    });
    let elsewhere = evictor.is_some_and(|known| known.claim.address != hello.address);
    hello.joining && elsewhere && env.has_healthy_direct_link(hello.life.node)
}
