//! Repairs a state that has [unread](crate::unread) parts, with the state of a more complete replica.
//!
//! While two releases run, each new event can make the state incomplete again. Unlike the search for a gap,
//! a repair therefore asks a single donor, and the next one waits for a growing delay.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::members::info::evict_for;
use crate::queues::outbox::Gate;
use crate::sync::backoff::Backoff;
use crate::unread::UnreadRank;
use devts_proto::Life;
use devts_proto::sorted::{SortedMap, SortedSet};
use std::time::Duration;

const DELAYS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

pub(super) struct Repairs {
    pub(super) own_rank: UnreadRank,
    /// The ranks that members have announced. A member that has always been complete announces none.
    ranks: SortedMap<Life, UnreadRank>,
    /// The members whose state this binary can neither read in full nor merge.
    pub(super) too_new: SortedSet<Life>,
    asked: SortedMap<Life, Requests>,
    /// The replicas at the last check. A change is a step of a deployment, and restarts the delays.
    replicas: Vec<Life>,
    delays: Backoff,
    next: Duration,
}

/// The requests to a donor since its rank or ours last changed.
#[derive(Clone, Copy)]
struct Requests {
    ranks: [UnreadRank; 2],
    first: Duration,
    last: Duration,
}

impl Repairs {
    pub(super) fn new() -> Repairs {
        Repairs {
            own_rank: UnreadRank::default(),
            ranks: SortedMap::new(),
            too_new: SortedSet::new(),
            asked: SortedMap::new(),
            replicas: Vec::new(),
            delays: DELAYS,
            next: Duration::ZERO,
        }
    }

    pub(super) fn rank(&self, member: &Life) -> UnreadRank {
        self.ranks.get(member).copied().unwrap_or_default()
    }

    /// Returns the donor to ask, if a repair is due. The more complete replicas take turns.
    fn next_donor(&mut self, replicas: Vec<Life>, can_merge: bool, now: Duration) -> Option<Life> {
        if replicas != self.replicas {
            self.asked.retain(|member, _| replicas.contains(member));
            self.too_new.retain(|member| replicas.contains(member));
            (self.replicas, self.delays, self.next) = (replicas, DELAYS, now);
        }
        if now < self.next {
            return None;
        }
        let ranks = |member: &Life| [self.rank(member), self.own_rank];
        // A donor that has not helped may only have been behind. It is asked again, but ever more rarely.
        let fruitless = |member: &Life| self.asked.get(member).filter(|asked| asked.ranks == ranks(member));
        let may_help = |member: &&Life| {
            self.rank(member).key(can_merge) < self.own_rank.key(can_merge)
                && !self.too_new.contains(member)
                && fruitless(member).is_none_or(|asked| now - asked.last >= asked.last - asked.first)
        };
        let turn = |member: &&Life| {
            (self.asked.get(member).map(|asked| asked.last), self.rank(member).key(can_merge))
        };
        let donor = *self.replicas.iter().filter(may_help).min_by_key(turn)?;
        let first = fruitless(&donor).map_or(now, |asked| asked.first);
        let requests = Requests { ranks: ranks(&donor), first, last: now };
        self.asked.insert(donor, requests);
        self.next = now + self.delays.next_delay();
        Some(donor)
    }
}

impl Dispatch {
    pub(in crate::dispatch) fn learn_unread_rank(&mut self, of: Life, rank: UnreadRank) {
        let ranks = &mut self.transfer.repairs.ranks;
        let view = self.core.views.view();
        evict_for(ranks, &of, |life| view.member(life.node).is_some_and(|member| member.life() == *life));
        ranks.insert(of, rank);
        if rank == UnreadRank::default() && !self.event_set.gaps.is_empty() {
            // This node may have refused the member's state only because it was incomplete.
            self.transfer.candidates.request_again(of.node);
            self.try_fill_gaps();
        }
    }

    /// Returns whether this replica has dropped data, and no other one has announced that it has more.
    pub(in crate::dispatch) fn is_unrepairable(&self) -> bool {
        let repairs = &self.transfer.repairs;
        let ours = repairs.own_rank.uncovered;
        ours > 0 && repairs.replicas.iter().all(|replica| repairs.rank(replica).uncovered >= ours)
    }

    pub(in crate::dispatch) fn try_repair(&mut self) {
        if self.stop_progress.has_begun() || self.transfer.search.is_some() {
            return;
        }
        let replicas = self.transfer.candidates.readable_donors(&self.core.views.view()).collect();
        let merging = self.hooks.merge;
        let Some(donor) = self.transfer.repairs.next_donor(replicas, merging, self.scheduler.now()) else {
            return;
        };
        self.core.set_gate(Gate::Restoring, !merging);
        let mut search = Search {
            purpose: Purpose::Repair,
            donors: vec![donor],
            merging,
            is_reported: true,
            ..Search::default()
        };
        self.request_state(donor.node, &mut search);
        self.transfer.search = Some(search);
    }
}
