//! The ends of origins. An origin's last events may still arrive from other members, so this node asks all of them, and reports the end after
//! those events. The next process of the same node may have more of them on its disk: then the end is reported again, and precedes the events of
//! that process.

use super::topology::topology;
use super::{EventDelivery, credit};
use crate::engine::Output;
use crate::engine::env::Env;
use crate::id::{Life, LinkId, NodeId};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// How long the others have to answer. A member that still hears the origin answers once it has lost it too. Above the full mesh, events may come
/// over several links, so each end waits at least this long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long missing events may take without any progress.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// In place of a number, for a member that has not answered.
const UNANSWERED: u64 = u64::MAX;

/// An end that is not reported yet.
#[derive(Debug)]
struct End {
    /// When the origin ended, one of its events last arrived, or turns that hold them up last made progress.
    since: Instant,
    /// The last event that each member has, as far as this node knows. A member whose link breaks still has it.
    last_at: BTreeMap<NodeId, u64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Ends(BTreeMap<Life, End>);

impl Ends {
    /// A member has said that it has the events of `origin` up to `last`, after it was asked or has lost the origin itself.
    pub(crate) fn answered(&mut self, origin: Life, node: NodeId, last: u64) {
        if let Some(end) = self.0.get_mut(&origin) {
            end.last_at.insert(node, last);
        }
    }

    /// An event of `origin` arrived, or a part of one.
    pub(crate) fn progressed(&mut self, now: Instant, origin: Life) {
        if let Some(end) = self.0.get_mut(&origin) {
            end.since = now;
        }
    }

    /// This node was suspended for `late`, so nobody could answer.
    pub(crate) fn forgive_suspension(&mut self, late: Duration) {
        self.0.values_mut().for_each(|end| end.since = end.since + late);
    }

    /// When the next end is reported at the latest.
    pub(crate) fn next_due(&self, now: Instant) -> Instant {
        let due = |end: &End| {
            let answers = end.since + ANSWER_TIMEOUT;
            if now < answers { answers } else { end.since + ARRIVAL_TIMEOUT }
        };
        self.0.values().map(due).min().unwrap_or(Instant::NEVER)
    }
}

impl EventDelivery {
    /// An origin has departed. All nodes ask each other for the events that they lack.
    pub(crate) fn origin_departed(&mut self, env: &mut Env, origin: Life) {
        let last_at = self.ask_all(env, origin);
        self.ends.0.insert(origin, End { since: env.now, last_at });
        self.start_repair(env, origin);
    }

    /// The next process of an origin that had departed joins. It may have more events of it.
    pub(crate) fn successor_joined(&mut self, env: &mut Env, origin: Life) {
        let last_at = self.ask_all(env, origin);
        // Above the full mesh they may arrive by themselves, later than those of that process.
        let comes_unasked = topology(env).has_forwarders() && self.history.position(origin) > 0;
        if comes_unasked || self.ends.0.contains_key(&origin) || self.repairs.contains_key(&origin) {
            self.open_end(env, origin, last_at);
        }
        self.start_repair(env, origin);
    }

    /// A peer has more events of an origin that had departed. They precede those of its node's next process, unless some of these were delivered
    /// before.
    pub(crate) fn reopen_end(&mut self, env: &mut Env, origin: Life, from: LinkId) {
        let next = env.members.alive(origin.node).map(|claim| claim.life).filter(|next| *next != origin);
        let precede = next.is_some_and(|next| self.history.position(next) == 0);
        let Some(link) = env.links.get(&from).filter(|_| precede && !self.ends.0.contains_key(&origin))
        else {
            return;
        };
        let last = link.flow.positions.get(&origin).copied();
        let last_at = link.peer().map(|peer| peer.node).zip(last).into_iter().collect();
        self.open_end(env, origin, last_at);
    }

    fn open_end(&mut self, env: &mut Env, origin: Life, last_at: BTreeMap<NodeId, u64>) {
        self.ends.0.insert(origin, End { since: env.now, last_at });
        env.out.push_back(Output::Ending { origin });
    }

    /// Asks all members for events of an origin that has departed. Returns the members that will answer.
    fn ask_all(&mut self, env: &mut Env, origin: Life) -> BTreeMap<NodeId, u64> {
        self.departed.insert(origin, env.forget_at(Duration::ZERO));
        self.window_outdated = true;
        let mut last_at = BTreeMap::new();
        // Above the full mesh only nodes with events of it ask, since most origins never emitted.
        if self.history.position(origin) > 0 || topology(env).tracks_idle_origins() {
            // A new process of the same node may have events on its disk that the earlier one has not sent.
            let others = env.members.others().map(|member| member.life.node);
            let asked = others.filter(|node| env.is_neighbour(*node));
            last_at.extend(asked.map(|node| (node, UNANSWERED)));
            env.broadcast(None, &self.question(origin));
        }
        last_at
    }

    fn question(&self, origin: Life) -> Frame {
        Frame::Lacks { origin, from: self.history.position(origin) + 1, told: false }
    }

    /// Asks the peer of a new link what it could not be asked, or has not answered, over the last one.
    pub(crate) fn repeat_questions(&self, env: &mut Env, link: LinkId, node: NodeId) {
        let unanswered = |(_, end): &(&Life, &End)| end.last_at.get(&node) == Some(&UNANSWERED);
        for (origin, _) in self.ends.0.iter().filter(unanswered) {
            env.send_frame(link, &self.question(*origin));
        }
    }

    /// Reports the ends of origins whose last events have arrived, as far as any member has them. Returns whether there were any.
    pub(crate) fn report_ends(&mut self, env: &mut Env) -> bool {
        if self.ends.0.is_empty() {
            return false;
        }
        self.wait_for_turns(env);
        let is_complete = |(origin, end): &(&Life, &End)| {
            let age = env.now.since(end.since);
            let may_answer = age < ANSWER_TIMEOUT;
            let position = self.history.position(**origin);
            let lacks = |(node, last): (&NodeId, &u64)| {
                *last > position && (*last != UNANSWERED || may_answer) && env.members.alive(*node).is_some()
            };
            let waits = (may_answer && topology(env).has_forwarders())
                || self.repairs.contains_key(*origin)
                || end.last_at.iter().any(lacks);
            !waits || age >= ARRIVAL_TIMEOUT
        };
        let ended: Vec<Life> = self.ends.0.iter().filter(is_complete).map(|(origin, _)| *origin).collect();
        ended.iter().for_each(|origin| self.report_end(env, *origin));
        !ended.is_empty()
    }

    /// Prolongs the wait for events that cannot be sent because this node's turns are still at earlier ones. If no turn consumes those either, they
    /// may wait for this end themselves.
    fn wait_for_turns(&mut self, env: &Env) {
        for (origin, end) in &mut self.ends.0 {
            let asked = self.repairs.get(origin).and_then(|repair| env.links.get(&repair.link?));
            let short = asked.filter(|link| credit::is_short(env, link));
            let peer = short.and_then(|link| env.peers.get(&link.active_peer()?.node));
            let is_late = env.now.since(end.since) >= ARRIVAL_TIMEOUT;
            if let Some(peer) = peer.filter(|_| is_late) {
                end.since = end.since.max(peer.consumed_at);
            }
        }
    }

    /// Reports the end of an origin now, if that has not happened yet. It precedes the origin's return.
    pub(crate) fn report_end(&mut self, env: &mut Env, origin: Life) {
        if self.ends.0.remove(&origin).is_some() {
            env.out.push_back(Output::Ended { origin });
        }
    }
}
