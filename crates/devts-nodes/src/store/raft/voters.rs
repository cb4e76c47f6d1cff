//! Membership changes: the leader decides which disks vote and which only replicate.

use super::members::{Members, short};
use super::replica::Replica;
use crate::store::storage::record::{DiskId, Voters};
use devts::Cluster;
use devts::toolkit::log_line;
use log::Level;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A voter that has been absent for this long is replaced, if a spare is available.
const LOST: Duration = Duration::from_secs(10);

/// The leader's bookkeeping for configuration changes. Empty on other nodes.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// When each absent disk was first seen to be absent.
    absent_since: BTreeMap<DiskId, Duration>,
    /// The voters at the previous review.
    voters: Option<BTreeSet<DiskId>>,
    /// The commit index at the previous review. A spare that has reached it counts as caught up, because
    /// under continuous writes it never has the latest entries.
    committed: Option<u64>,
}

/// What the quorum needs in order to survive the stops that have been announced.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// The voter to replace next.
    pub(crate) voter: DiskId,
    /// Whether the need has lasted long enough to act on it.
    pub(crate) is_settled: bool,
}

impl Votes {
    /// Proposes the next configuration change, if one is needed: adds new disks as learners, and moves one
    /// vote at a time.
    ///
    /// An even number of voters tolerates no more failures than one voter fewer. So in that case a caught-up
    /// learner is promoted, even if that exceeds `expect`.
    pub(crate) fn rebalance(
        &mut self,
        replica: &mut Replica,
        members: &Members,
        present: &BTreeSet<DiskId>,
        shortage: Option<Shortage>,
        node: &Cluster,
    ) {
        let now = node.now();
        let me = replica.me();
        let Voters { voters, others, .. } = replica.voters();
        let committed = self.committed.replace(replica.committed());
        self.absent_since.retain(|disk, _| !present.contains(disk));
        for disk in voters.union(&others).filter(|disk| !present.contains(disk)) {
            self.absent_since.entry(*disk).or_insert(now);
        }
        let before = self.voters.get_or_insert_with(|| voters.clone());
        if !replica.is_ready() || !replica.is_steady() {
            return;
        }
        let before = std::mem::replace(before, voters.clone());
        for peer in voters.difference(&before).filter_map(|disk| members.node(*disk)) {
            let text = format!("promoted node {} to voter", short(peer));
            log_line(node, Level::Info, module_path!(), text);
        }
        let is_lost = |disk: &DiskId| self.absent_since.get(disk).is_some_and(|since| now >= *since + LOST);
        // Prefer the founders as voters, then older disks. When a store is scaled down, the nodes that were
        // added last are removed first.
        let rank = |disk: &DiskId| (!replica.founders().contains(disk), *disk);
        let last = voters.iter().copied().filter(|disk| *disk != me).max_by_key(rank);
        let is_caught_up = |disk: &DiskId| committed.is_some_and(|index| replica.matched(*disk) >= index);
        let stays = |disk: &DiskId| present.contains(disk) && members.stopping_since(*disk).is_none();
        let ready = others.iter().copied().filter(|disk| stays(disk) && is_caught_up(disk)).min_by_key(rank);
        let is_large = voters.len() > node.expected();
        let is_even = voters.len().is_multiple_of(2);
        let leaving = last.filter(|disk| is_large && members.has_left(*disk));
        // Choose the voter to demote and the learner to promote. In order of priority: keep the quorum
        // through announced stops, drop a surplus voter that is gone, replace a lost voter, fill a vacancy,
        // and move a vote back to a preferred disk.
        let (from, to) = match (leaving.or(voters.iter().copied().find(is_lost)), ready) {
            (_, Some(ready)) if shortage.is_some() => (shortage.map(|shortage| shortage.voter), Some(ready)),
            (Some(lost), _) if is_large => (Some(lost), None),
            (Some(lost), Some(ready)) => (Some(lost), Some(ready)),
            (None, Some(ready)) if voters.len() < node.expected() || is_even => (None, Some(ready)),
            (None, Some(ready)) if last.is_some_and(|last| rank(&ready) < rank(&last)) => (last, Some(ready)),
            _ => (None, None),
        };
        let mut change = Voters { voters: voters.clone(), next: BTreeSet::new(), others: others.clone() };
        if from.or(to).is_some() {
            change.next = voters.iter().copied().filter(|disk| Some(*disk) != from).chain(to).collect();
            change.others.retain(|disk| Some(*disk) != to);
        } else {
            change.others.retain(|disk| !is_lost(disk));
            change.others.extend(present.difference(&voters));
        }
        if change.others != others || !change.next.is_empty() {
            replica.change(&change);
        }
    }
}
