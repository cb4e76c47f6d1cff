//! Membership changes: the leader decides which disks vote and which only replicate.

use super::members::{Members, short};
use super::replica::Replica;
use super::spread::Spread;
use crate::storage::record::{Configuration, DiskId};
use crate::support::logging::log_line;
use devts::Cluster;
use devts_proto::sorted::SortedMap;
use log::Level;
use std::collections::BTreeSet;
use std::time::Duration;

/// A voter that has been absent for this long is replaced by a spare. If it returns, so does its vote.
const ABSENT: Duration = Duration::from_secs(1);
/// A disk that has been absent for this long is removed, unless it is a voter that is still expected.
const LOST: Duration = Duration::from_secs(10);

/// The fewest voters that survive a failure. A store grows to this many if it has the nodes, whatever
/// `expect` says, because a service that is scaled from one instance rarely gets new settings.
pub(crate) const MIN_RESILIENT: usize = 3;
/// How long a spare must have been present to get a vote beyond `expect`. Short-lived nodes, such as those of
/// scripts, could otherwise take the quorum with them.
const ESTABLISHED: Duration = Duration::from_secs(10);

/// How far a spare may lag behind and still take the vote of a node that is stopping or absent. On an
/// overloaded machine, it may never get closer.
const URGENT_LAG: Duration = Duration::from_secs(5);

/// The disks that are much slower than their peers.
#[derive(Debug, Default)]
pub(crate) struct Unwell {
    /// These get a vote only if no other spare can.
    pub(crate) all: BTreeSet<DiskId>,
    /// These also lose their vote to a spare that is well.
    pub(crate) failed: BTreeSet<DiskId>,
}

/// The leader's bookkeeping for configuration changes. Empty on other nodes.
#[derive(Debug, Default)]
pub(crate) struct Reconfiguration {
    pub(crate) unwell: Unwell,
    /// When each absent disk was first seen to be absent.
    absent_since: SortedMap<DiskId, Duration>,
    /// When each present disk was first seen to be present.
    present_since: SortedMap<DiskId, Duration>,
    /// The voters at the previous review.
    voters: Option<BTreeSet<DiskId>>,
    /// The commit index at an earlier review, and the time of that review. A spare that has reached the index
    /// counts as caught up, because under continuous writes it never has the latest entries.
    committed: Option<(u64, Duration)>,
    /// The heartbeat round that a spare must echo before it is promoted. It starts when a promotion is due.
    ///
    /// A spare that has just died still looks caught up. In a store with one or two voters, the joint
    /// configuration could not be committed without it, and would stop the store for good.
    probe: Option<u64>,
}

/// A vote that has to move because nodes are stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VoteHandover {
    /// The voter to demote next.
    pub(crate) voter: DiskId,
    /// Whether a spare stays that can take the vote. Otherwise the store shrinks towards `expect` voters.
    pub(crate) has_spare: bool,
    /// Whether the need has lasted long enough to act on it.
    pub(crate) is_settled: bool,
}

/// One step of a configuration change.
#[derive(Default)]
struct Step {
    demote: Option<DiskId>,
    promote: Option<DiskId>,
}

/// Gives the votes of all stopping nodes to spares, as far as there are any. On overloaded machines, one
/// change for each vote would outlast the deadline of the stop.
fn replace_stopping(voters: &mut BTreeSet<DiskId>, spares: &[DiskId], members: &Members, replica: &Replica) {
    let spread = Spread { zone_of: &|disk| members.zone(disk), founders: replica.founders() };
    let mut stopping =
        Vec::from_iter(voters.iter().copied().filter(|disk| members.stopping_since(*disk).is_some()));
    stopping.sort_by_key(|disk| *disk == replica.me());
    for voter in stopping {
        let Some(spare) = spread.best_spare(spares, voters, Some(voter)) else { return };
        voters.remove(&voter);
        voters.insert(spare);
    }
}

impl Reconfiguration {
    /// Proposes the next configuration change, if one is needed: adds new disks as learners, and moves one
    /// vote at a time, or those of all stopping nodes.
    pub(crate) fn rebalance(
        &mut self,
        replica: &mut Replica,
        members: &Members,
        present: &BTreeSet<DiskId>,
        handover: Option<VoteHandover>,
        node: &Cluster,
    ) {
        let Configuration { voters, learners, .. } = replica.voters();
        let is_urgent = handover.is_some() || !voters.is_subset(present);
        let committed = self.catch_up_target(replica, is_urgent, node.now());
        self.track_presence(voters.union(&learners), present, node.now());
        let before = self.voters.get_or_insert_with(|| voters.clone());
        if !replica.is_ready() || !replica.is_config_stable() {
            return;
        }
        let before = std::mem::replace(before, voters.clone());
        for peer in voters.difference(&before).filter_map(|disk| members.node(*disk)) {
            let text = format!("promoted node {} to voter", short(peer));
            log_line(node, Level::Info, text);
        }
        let is_caught_up = |disk: &DiskId| committed.is_some_and(|index| replica.matched(*disk) >= index);
        let stays = |disk: &DiskId| present.contains(disk) && members.stopping_since(*disk).is_none();
        let is_spare = |disk: &DiskId| stays(disk) && is_caught_up(disk) && !members.never_votes(*disk);
        let mut spares: Vec<DiskId> = learners.iter().copied().filter(is_spare).collect();
        let mut step = self.next_step(replica, members, &spares, handover, node);
        if step.promote.is_none() {
            self.probe = None;
        } else {
            spares.retain(|spare| self.probe.is_some_and(|round| replica.has_responded(*spare, round)));
            step = self.next_step(replica, members, &spares, handover, node);
            if self.probe.is_none() || step.promote.is_some() {
                self.probe = Some(replica.begin_round());
            }
        }

        let mut change =
            Configuration { voters: voters.clone(), new_voters: BTreeSet::new(), learners: learners.clone() };
        change.learners.retain(|disk| !self.is_absent_for(*disk, LOST, node.now()));
        change.learners.extend(present.difference(&voters));
        if step.demote.or(step.promote).is_some() {
            let kept = voters.iter().copied().filter(|disk| Some(*disk) != step.demote);
            change.new_voters = kept.chain(step.promote).collect();
            if handover.is_some() {
                replace_stopping(&mut change.new_voters, &spares, members, replica);
            }
            change.learners.retain(|disk| !change.new_voters.contains(disk));
        }
        if change.learners != learners || !change.new_voters.is_empty() {
            replica.propose_config(&change);
        }
    }

    /// Returns the index that a spare must have reached to be promoted, and sets the next one.
    fn catch_up_target(&mut self, replica: &Replica, is_urgent: bool, now: Duration) -> Option<u64> {
        let target = self.committed;
        // The commit index of a new leader can be arbitrarily old.
        if !replica.is_ready() {
            self.committed = None;
        } else if !is_urgent || target.is_none_or(|(_, since)| now >= since + URGENT_LAG) {
            self.committed = Some((replica.committed(), now));
        }
        target.map(|(index, _)| index)
    }

    fn track_presence<'a>(
        &mut self,
        configured: impl Iterator<Item = &'a DiskId>,
        present: &BTreeSet<DiskId>,
        now: Duration,
    ) {
        let absent = configured.filter(|disk| !present.contains(disk));
        let since = |times: &SortedMap<_, _>, disk: &DiskId| (*disk, times.get(disk).copied().unwrap_or(now));
        self.absent_since = absent.map(|disk| since(&self.absent_since, disk)).collect();
        self.present_since = present.iter().map(|disk| since(&self.present_since, disk)).collect();
    }

    fn is_absent_for(&self, disk: DiskId, time: Duration, now: Duration) -> bool {
        self.absent_since.get(&disk).is_some_and(|since| now >= *since + time)
    }

    fn is_established(&self, disk: DiskId, now: Duration) -> bool {
        self.present_since.get(&disk).is_some_and(|since| now >= *since + ESTABLISHED)
    }

    /// Chooses the voter to demote, and the one of the caught-up `spares` to promote.
    fn next_step(
        &self,
        replica: &Replica,
        members: &Members,
        spares: &[DiskId],
        handover: Option<VoteHandover>,
        node: &Cluster,
    ) -> Step {
        let Configuration { voters, learners, .. } = replica.voters();
        let spread = Spread { zone_of: &|disk| members.zone(disk), founders: replica.founders() };
        let well = Vec::from_iter(spares.iter().copied().filter(|spare| !self.unwell.all.contains(spare)));
        let preferred = if well.is_empty() { spares } else { &well };
        let replace = |demote| Step { demote, promote: spread.best_spare(preferred, &voters, demote) };
        let absent_for =
            |time| voters.iter().copied().find(|disk| self.is_absent_for(*disk, time, node.now()));

        if let Some(handover) = handover.filter(|handover| !spares.is_empty() || !handover.has_spare) {
            return replace(Some(handover.voter));
        }
        // With more voters than expected, one that is gone needs no replacement.
        let gone = voters.iter().copied().find(|disk| members.has_left(*disk)).or(absent_for(LOST));
        if gone.is_some() && voters.len() > node.expected() {
            return Step { demote: gone, promote: None };
        }
        let absent = absent_for(ABSENT);
        if absent.is_some() && !spares.is_empty() {
            return replace(absent);
        }
        let failed = voters.intersection(&self.unwell.failed).next().copied();
        if failed.is_some() && !well.is_empty() {
            return replace(failed);
        }
        // A non-voter can hold a vote if it was a voter before it restarted with `DEVTS_VOTE=never`, or if
        // the stored configuration is from 0.1.2, which promoted any node. The leader is replaced last,
        // because that costs an election.
        let non_voter = voters
            .iter()
            .copied()
            .filter(|disk| members.never_votes(*disk))
            .min_by_key(|disk| *disk == replica.me());
        if non_voter.is_some() && !spares.is_empty() {
            return replace(non_voter);
        }
        // Two voters are both needed. Without a third node, the single one that is expected is more
        // available.
        if voters.len() == 2 && node.expected() == 1 && learners.iter().all(|disk| members.never_votes(*disk))
        {
            let follower = voters.iter().copied().find(|disk| *disk != replica.me());
            // A leader that is a non-voter must not end up with the only vote.
            return Step { demote: follower.filter(|_| !members.never_votes(replica.me())), promote: None };
        }
        // An even number of voters tolerates no more failures than one voter fewer.
        let is_even = voters.len().is_multiple_of(2);
        let established = spares.iter().filter(|spare| self.is_established(**spare, node.now())).count();
        let can_become_resilient =
            voters.len() < MIN_RESILIENT && voters.len() + established >= MIN_RESILIENT;
        if voters.len() < node.expected() || is_even || can_become_resilient {
            return replace(None);
        }
        let (demote, promote) = spread.best_swap(&well, &voters, replica.me()).unzip();
        Step { demote, promote }
    }
}
