//! Repair: requests missing events of an origin that died or cannot be reached, and decides when they are a gap. Events that one member has
//! dropped may be at another, so gaps are reported late rather than wrongly.

use super::acks::MAX_ORIGINS;
use super::topology::{direct_link, topology};
use super::{EventDelivery, origins_where};
use crate::claim::Claim;
use crate::config::MAX_FRAME;
use crate::engine::Output;
use crate::engine::detector::view_sync;
use crate::engine::env::link::Link;
use crate::engine::env::peer::Peer;
use crate::engine::env::{Env, neighbours};
use crate::history::LAST_SEQUENCE;
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// Above the full mesh, missing events are not a gap before this time. A node two links away may have them, and each of the two links waits
/// for events that may arrive by themselves.
const MULTI_HOP_WAIT: Duration = Duration::from_secs(2);
/// An unanswered request is repeated after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The repair of one origin's events.
#[derive(Debug)]
pub(crate) struct Repair {
    /// The link over which events were requested.
    pub(crate) link: Option<LinkId>,
    /// When events were last requested, or an answer or a part of an event last arrived.
    since: Instant,
    /// When the repair began.
    began: Instant,
    /// Peers that have dropped the missing events, and the first one that each still had.
    tried: Vec<(LinkId, u64)>,
    /// Peers that lack the same events.
    lacking: Vec<LinkId>,
    /// Peers that sent later events or have dropped the missing ones. Each waits for an acknowledgement once the repair is done.
    owed_acks: Vec<LinkId>,
}

impl Repair {
    fn new(now: Instant) -> Repair {
        Repair {
            link: None,
            since: now,
            began: now,
            tried: Vec::new(),
            lacking: Vec::new(),
            owed_acks: Vec::new(),
        }
    }

    /// This node was suspended for `late`, so nobody could answer.
    pub(crate) fn forgive_suspension(&mut self, late: Duration) {
        (self.since, self.began) = (self.since + late, self.began + late);
    }

    /// Whether this peer has dropped the missing events.
    fn has_tried(&self, link: LinkId) -> bool {
        self.tried.iter().any(|(tried, _)| *tried == link)
    }

    /// Adds a peer that waits for an acknowledgement.
    pub(crate) fn owe_ack_after(&mut self, link: LinkId) {
        if !self.owed_acks.contains(&link) {
            self.owed_acks.push(link);
        }
    }
}

impl EventDelivery {
    /// Requests events of `origin` if a peer has more than this node and they do not arrive by themselves.
    pub(crate) fn start_repair(&mut self, env: &mut Env, origin: Life) {
        match self.repairs.get(&origin) {
            Some(Repair { link: Some(_), .. }) => return,
            None if origin == env.own_life() || self.is_arriving(env, origin) => return,
            _ => {}
        }
        if let Some(link) = self.peer_ahead(env, origin) {
            self.ask(env, link, origin);
            self.reopen_end(env, origin, link);
        }
    }

    /// Requests the missing events over this link, and waits for them.
    fn ask(&mut self, env: &mut Env, link: LinkId, origin: Life) {
        let repair = self.repairs.entry(origin).or_insert_with(|| Repair::new(env.now));
        (repair.link, repair.since) = (Some(link), env.now);
        self.request_from(env, link, origin);
    }

    /// Whether requested events are still expected over this link.
    pub(crate) fn awaits_events(&self, link: LinkId) -> bool {
        self.repairs.values().any(|repair| repair.link == Some(link))
    }

    /// A link whose peer has more events of `origin`, except those tried. A peer that did not answer comes last.
    fn peer_ahead(&self, env: &Env, origin: Life) -> Option<LinkId> {
        let (position, repair) = (self.history.position(origin), self.repairs.get(&origin));
        let more = |link: &&Link| {
            link.active_peer().is_some()
                && !repair.is_some_and(|repair| repair.has_tried(link.id))
                && link.flow.positions.get(&origin).is_some_and(|have| *have > position)
        };
        env.links.values().filter(more).min_by_key(|link| link.flow.unanswered_at).map(|link| link.id)
    }

    pub(crate) fn request_from(&mut self, env: &mut Env, link: LinkId, origin: Life) {
        let from = self.history.position(origin) + 1;
        if let Some(link) = env.links.get_mut(&link) {
            link.flow.pruned_by_us.remove(&origin);
        }
        env.send_frame(link, &Frame::Want { origin, from });
        if let Some(life) = env.links.get(&link).and_then(|link| link.peer()) {
            env.expect_heartbeats(life.node);
        }
    }

    /// A part of an event arrived. A long event over a slow link takes longer than a request may stay unanswered.
    pub(crate) fn fragment_arrived(&mut self, env: &Env, link: LinkId, origin: Life) {
        self.ends.progressed(env.now, origin);
        if let Some(repair) = self.repairs.get_mut(&origin).filter(|repair| repair.link == Some(link)) {
            repair.since = env.now;
        }
        self.tree.on_fragment(env.now, link, origin);
    }

    /// Events of `origin` have arrived, which may complete the repair.
    pub(crate) fn repair_progressed(&mut self, env: &mut Env, origin: Life) {
        let now = env.now;
        self.ends.progressed(now, origin);
        let (next, Some(repair)) = (self.history.position(origin) + 1, self.repairs.get_mut(&origin)) else {
            return;
        };
        repair.since = now;
        repair.tried.retain(|(_, first)| *first > next); // the others have what is missing now
        let asked = repair.link.and_then(|link| env.links.get(&link));
        let upto = asked.and_then(|link| link.flow.positions.get(&origin)).copied().unwrap_or(0);
        if self.history.position(origin) >= upto {
            let owed = self.repairs.remove(&origin).map_or(Vec::new(), |repair| repair.owed_acks);
            self.ack_owed(env, origin, owed);
            self.resume_origin(env, origin);
        }
    }

    /// Acknowledges to the peers that waited for a repair, or leaves them to the next one.
    fn ack_owed(&mut self, env: &mut Env, origin: Life, owed: Vec<LinkId>) {
        let lacks = Frame::Lacks { origin, from: self.history.position(origin) + 1, told: true };
        for id in owed {
            match self.repairs.get_mut(&origin) {
                Some(repair) => repair.owe_ack_after(id),
                None if topology(env).reaches_all_members() && self.departed.contains_key(&origin) => {
                    env.send_frame(id, &lacks)
                }
                None => self.on_duplicate(env, id, origin, 0),
            }
        }
    }

    /// Continues after a repair: with the origin itself, or with another peer. Events that the origin sent meanwhile arrived out of order
    /// and were dropped, so it must be asked again.
    fn resume_origin(&mut self, env: &mut Env, origin: Life) {
        match direct_link(env, origin) {
            Some(direct) => self.request_from(env, direct, origin),
            None => self.start_repair(env, origin),
        }
    }

    /// The peer has dropped the events of `origin` before `next`.
    pub(crate) fn on_gap(&mut self, env: &mut Env, id: LinkId, origin: Life, next: u64) {
        let now = env.now;
        if next > LAST_SEQUENCE {
            return env.close_misbehaving(id, "a gap up to a number that no event has");
        }
        if origin == env.own_life() {
            return;
        }
        if next <= self.history.position(origin) + 1 {
            // Nothing is missing here. The peer waits for an acknowledgement, as if it had sent the events.
            return self.on_duplicate(env, id, origin, 0);
        }
        if self.repairs.len() >= MAX_ORIGINS && !self.repairs.contains_key(&origin) {
            return; // whoever names so many makes them up
        }
        let repair = self.repairs.entry(origin).or_insert_with(|| Repair::new(now));
        if repair.link != Some(id) && repair.has_tried(id) {
            return; // saying it again puts off nothing
        }
        repair.tried.retain(|(tried, _)| *tried != id);
        repair.tried.push((id, next));
        repair.owe_ack_after(id);
        if repair.link.is_some_and(|asked| asked != id) {
            return; // somebody else was asked meanwhile
        }
        repair.link = None;
        repair.since = now;
        self.start_repair(env, origin);
        self.query_all(env, origin);
        self.conclude_repair(env, origin);
    }

    /// Asks all neighbours, because none is known to have the missing events. Those that have them answer, and so do those that lack them
    /// too.
    fn query_all(&mut self, env: &mut Env, origin: Life) {
        let Some(repair) = self.repairs.get(&origin).filter(|repair| repair.link.is_none()) else { return };
        let asked = |link: &LinkId| repair.has_tried(*link) || repair.lacking.contains(link);
        let unasked: Vec<LinkId> = env.active_links().into_iter().filter(|link| !asked(link)).collect();
        let lacks = Frame::Lacks { origin, from: self.history.position(origin) + 1, told: false };
        for link in unasked {
            env.send_frame(link, &lacks);
        }
    }

    /// The peer lacks events of `origin` from `from` on, and waits for them. `asks` unless this is an answer.
    pub(crate) fn on_lacks(&mut self, env: &mut Env, id: LinkId, origin: Life, from: u64, asks: bool) {
        let Some(has) = from.checked_sub(1) else {
            return env.close_misbehaving(id, "it lacks the event before the first");
        };
        self.learn_positions(env, id, alloc::vec![(origin, has)], asks);
        let position = self.history.position(origin);
        let Some(peer) = env.links.get(&id).and_then(|link| link.peer()) else { return };
        self.ends.answered(origin, peer.node, has);
        let comes = self.is_arriving(env, origin);
        match self.repairs.get_mut(&origin) {
            Some(repair) if repair.link.is_some() => {
                // The peer that was asked may have them, so the answer follows the repair.
                return if asks {
                    repair.owe_ack_after(id)
                };
            }
            _ if has > position => return,
            Some(repair) if repair.lacking.contains(&id) => {}
            Some(repair) => repair.lacking.push(id),
            None if has < position || comes => return,
            None => {} // the peer need not wait for this node either
        }
        if asks && !view_sync::is_congested(env, id, MAX_FRAME) {
            env.send_frame(id, &Frame::Lacks { origin, from: position + 1, told: true });
        }
        self.conclude_repair(env, origin);
    }

    /// Decides whether the missing events are a gap: once every member has dropped them (or lacks them, if the origin has dropped them), or
    /// after `answer_timeout`. While the origin lives and has not dropped them, it may still send them: in a mesh the repair ends, above it the
    /// origin is asked.
    fn conclude_repair(&mut self, env: &mut Env, origin: Life) {
        let now = env.now;
        let Some(repair) = self.repairs.get(&origin).filter(|repair| repair.link.is_none()) else { return };
        let tried = |node| env.link_to(node).is_some_and(|link| repair.has_tried(link));
        let direct = tried(origin.node);
        let lacks = |node| direct && env.link_to(node).is_some_and(|link| repair.lacking.contains(&link));
        let answered = |node: NodeId| tried(node) || lacks(node);
        let all_asked = match topology(env).reaches_all_members() {
            true => env.members.others().all(|member| answered(member.life.node)) && !others_may_return(env),
            // A neighbour without a link will get one or be removed. A node further away may have the events and pass them to a neighbour.
            false => {
                let done = |(node, peer): (&NodeId, &Peer)| {
                    answered(*node) || (peer.link.is_none() && !env.is_neighbour(*node))
                };
                now >= repair.began + MULTI_HOP_WAIT && env.peers.iter().all(done)
            }
        };
        // This looks at all members, so it is done only where it matters.
        let since = repair.since;
        let late = || now >= since + answer_timeout(env);
        let has_not_said = env.members.is_alive(origin) && !direct;
        if has_not_said && topology(env).reaches_all_members() {
            self.repairs.remove(&origin);
        } else if has_not_said {
            if late() {
                self.repairs.get_mut(&origin).expect("found above").since = now;
            }
            self.ask_origin(env, origin);
        } else if all_asked || late() {
            self.report_gap(env, origin);
        }
    }

    /// Above the full mesh, requests events from the origin itself if no neighbour has them.
    fn ask_origin(&mut self, env: &mut Env, origin: Life) {
        match env.link_to(origin.node) {
            Some(direct) => self.ask(env, direct, origin),
            None => _ = neighbours::link_temporarily(env, origin.node),
        }
    }

    /// Decides the repairs that wait for answers.
    pub(crate) fn conclude_due(&mut self, env: &mut Env) {
        for origin in origins_where(&self.repairs, |repair| repair.link.is_none()) {
            self.start_repair(env, origin);
            self.conclude_repair(env, origin);
        }
    }

    /// When the next one is due.
    pub(crate) fn next_conclusion(&self, env: &Env) -> Instant {
        let mut waiting = self.repairs.values().filter(|repair| repair.link.is_none()).peekable();
        if waiting.peek().is_none() {
            return Instant::NEVER;
        }
        let is_multi_hop = !topology(env).reaches_all_members();
        let timeout = answer_timeout(env);
        let further =
            |began: Instant| Some(began + MULTI_HOP_WAIT).filter(|at| is_multi_hop && env.now < *at);
        let due = waiting.map(|repair| further(repair.began).unwrap_or(repair.since + timeout));
        due.min().expect("one waits")
    }

    /// Reports a gap, and skips the missing events: no reachable node has them.
    fn report_gap(&mut self, env: &mut Env, origin: Life) {
        let Some(Repair { tried, owed_acks: mut owed, .. }) = self.repairs.remove(&origin) else { return };
        let Some((link, next)) = tried.into_iter().min_by_key(|(_, next)| *next) else { return };
        let first = self.history.position(origin) + 1;
        if next <= first {
            self.resume_origin(env, origin);
            return self.ack_owed(env, origin, owed);
        }
        self.give_up(env, origin, first, next - 1);
        if !self.is_expired(env, origin) {
            // Other nodes that lack the events would otherwise learn this only from the next comparison of vectors.
            env.broadcast(None, &Frame::Have(alloc::vec![(origin, next - 1)]));
        }
        self.request_from(env, link, origin);
        owed.retain(|waiting| *waiting != link); // it goes on
        self.ack_owed(env, origin, owed);
        let has_later = |link: &Link| link.flow.positions.get(&origin).is_some_and(|last| *last >= next);
        // What the origin has sent meanwhile was dropped as out of order. An idle origin sends nothing more
        // unless it is asked, which happens when the repair completes.
        let bypasses_origin = direct_link(env, origin).is_some_and(|direct| direct != link);
        if (bypasses_origin || !self.is_arriving(env, origin)) && env.links.get(&link).is_some_and(has_later)
        {
            self.repairs.insert(origin, Repair { link: Some(link), ..Repair::new(env.now) });
        } else if bypasses_origin {
            self.resume_origin(env, origin);
        }
    }

    /// These events are a gap.
    pub(super) fn give_up(&mut self, env: &mut Env, origin: Life, first: u64, last: u64) {
        env.counters.events_missed = env.counters.events_missed.saturating_add(last + 1 - first);
        env.out.push_back(Output::Gap { origin, first, last });
        self.history.skip_to(origin, last);
    }

    /// The peer that was asked for events of `origin` will not send them.
    fn restart_repair(&mut self, env: &mut Env, origin: Life) {
        let owed = self.repairs.remove(&origin).map_or(Vec::new(), |repair| repair.owed_acks);
        self.resume_origin(env, origin);
        self.ack_owed(env, origin, owed);
    }

    /// A link closed. Events requested there are requested elsewhere.
    pub(crate) fn reassign_repairs(&mut self, env: &mut Env, link: LinkId) {
        let asked = |repair: &Repair| repair.link == Some(link) || repair.has_tried(link);
        for origin in origins_where(&self.repairs, asked) {
            self.restart_repair(env, origin);
        }
    }

    /// Repeats requests that were not answered in time.
    pub(crate) fn retry_stale(&mut self, env: &mut Env) {
        let now = env.now;
        let stale = |repair: &Repair| repair.link.is_some() && now.since(repair.since) >= REQUEST_TIMEOUT;
        for origin in origins_where(&self.repairs, stale) {
            let asked = self.repairs.get(&origin).and_then(|repair| repair.link);
            if let Some(link) = asked.and_then(|link| env.links.get_mut(&link)) {
                link.flow.unanswered_at = now;
            }
            self.restart_repair(env, origin);
        }
    }

    /// The origin itself has a link now, so other peers need not send its events.
    pub(crate) fn origin_linked(&mut self, env: &mut Env, direct: LinkId, origin: Life) {
        if !topology(env).reaches_all_members() {
            if self.repairs.get(&origin).is_some_and(|repair| repair.link.is_none()) {
                self.ask_origin(env, origin);
            }
            return;
        }
        if let Some(link) = self.repairs.remove(&origin).and_then(|repair| repair.link)
            && link != direct
        {
            env.send_frame(link, &Frame::Want { origin, from: u64::MAX });
        }
    }
}

/// Whether another node had a removed member in its view until just now. After a partition, a node that joined meanwhile and lacks
/// earlier events may return first, and the others follow in a moment.
fn others_may_return(env: &Env) -> bool {
    let patience = answer_timeout(env);
    let recent = |at: Instant| env.now < at + patience;
    let back = |(node, peer): (&NodeId, &Peer)| {
        peer.seen_elsewhere.is_some_and(|seen| recent(seen.last)) && env.members.alive(*node).is_none()
    };
    env.peers.iter().any(back)
}

/// How long others may take to find an origin dead, to be asked, and to answer: each step takes less than a member may be silent, and a
/// verdict two graces. A neighbour without a link could not be asked yet, and gets four times as long.
fn answer_timeout(env: &Env) -> Duration {
    let once = env.config.silent_after * 3 + env.config.grace * 2 + env.config.heartbeat;
    let unasked =
        |member: &Claim| env.is_neighbour(member.life.node) && env.link_to(member.life.node).is_none();
    if env.members.others().any(unasked) { once * 4 } else { once }
}
