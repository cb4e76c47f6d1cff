//! Keeps a command out of the Raft log while a node may be unable to decode it, because that node would have
//! to stop. The commands of callers and those of timers follow the same rules:
//!
//! * A peer with another command schema confirms each command. A non-voter is exempt unless the command is
//!   new or untried, because it must not delay commits.
//! * A [new or untried](crate::machine::vocabulary) command also needs the members that have not sent a
//!   `Hello` yet.
//! * A new command waits for every absent node that may return. What such a node ran before proves nothing,
//!   because it may return with the previous binary.

use crate::machine::envelope::Envelope;
use crate::machine::running::RunningMachine;
use crate::machine::vocabulary::{Novelty, Vocabulary};
use crate::raft::replica::Effect;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::known::{Known, is_peer};
use crate::server::member::Member;
use crate::storage::record::{Configuration, DiskId};
use bytes::Bytes;
use devts::membership::Life;
use devts_proto::sorted::SortedMap;
use std::time::Duration;

/// How long a failed node is expected back, even if a spare has taken its place in the Raft configuration.
const RETURNS_WITHIN: Duration = Duration::from_secs(60);
/// How long all nodes must have had the same commands before these count as established. Otherwise a rarely
/// used command would depend on every voter for good.
const SETTLES_AFTER: Duration = Duration::from_secs(300);

/// Why commands cannot be appended yet.
pub(crate) enum Obstacle {
    /// These processes have to confirm that they can decode the commands.
    Unconfirmed(Vec<Life>),
    /// A command is new, and the node with this disk cannot be asked.
    Absent(DiskId),
}

#[derive(Debug, Default)]
pub(crate) struct Upgrade {
    /// The disks of failed nodes, and until when each is expected back.
    failed: SortedMap<DiskId, Duration>,
    /// Since when all nodes have been present with the same new commands.
    complete_since: Option<Duration>,
}

impl Upgrade {
    pub(in crate::server) fn on_failure(&mut self, disk: DiskId, now: Duration) {
        self.expect_back(disk, now + RETURNS_WITHIN);
    }

    pub(in crate::server) fn expect_back(&mut self, disk: DiskId, until: Duration) {
        let deadline = self.failed.entry(disk).or_default();
        *deadline = until.max(*deadline);
    }

    /// Returns the failed disks that are still expected back, and for how much longer.
    pub(in crate::server) fn expected_back(&self, now: Duration) -> impl Iterator<Item = (DiskId, Duration)> {
        self.failed.iter().filter_map(move |(disk, until)| Some((*disk, until.checked_sub(now)?)))
    }
}

impl Member {
    /// Returns what keeps these commands out of the Raft log. The `confirmed` processes can decode them.
    pub(in crate::server) fn obstacle(
        &self,
        commands: &[Bytes],
        confirmed: &[Life],
        cx: &Cx,
    ) -> Option<Obstacle> {
        let novelty =
            commands.iter().map(|command| self.known.vocabulary.novelty(command)).max().unwrap_or_default();
        self.obstacle_for(novelty, confirmed, cx)
    }

    /// Returns false if no command can have an obstacle.
    pub(super) fn may_a_command_be_unknown(&self) -> bool {
        self.known.vocabulary.has_novel_names() || !self.are_all_verified()
    }

    fn are_all_verified(&self) -> bool {
        self.known.members.unverified().all(|disk| self.is_non_voter(disk))
    }

    pub(super) fn obstacle_for(&self, novelty: Novelty, confirmed: &[Life], cx: &Cx) -> Option<Obstacle> {
        if novelty == Novelty::Known && self.are_all_verified() {
            return None;
        }
        self.find_obstacle(novelty, confirmed, cx)
    }

    fn find_obstacle(&self, novelty: Novelty, confirmed: &[Life], cx: &Cx) -> Option<Obstacle> {
        let view = cx.view();
        let members = &self.known.members;
        let confirms_all = |node| members.disk(node).is_some_and(|disk| !self.is_non_voter(disk));
        let unconfirmed: Vec<Life> = view
            .iter()
            .filter(|peer| is_peer(peer, cx) && !members.has_other_store(peer.id, self.replica.founders()))
            .filter(|peer| novelty != Novelty::Known || confirms_all(peer.id))
            .map(devts::Member::life)
            .filter(|life| !members.is_verified(*life) && !confirmed.contains(life))
            .collect();
        if !unconfirmed.is_empty() {
            return Some(Obstacle::Unconfirmed(unconfirmed));
        }
        if novelty != Novelty::New {
            return None;
        }
        let Configuration { voters, new_voters, learners } = self.replica.voters();
        let failed = self.known.upgrade.expected_back(cx.now()).map(|(disk, _)| disk);
        let is_absent = |disk: &DiskId| {
            *disk != self.known.me && members.node(*disk).and_then(|node| view.member(node)).is_none()
        };
        [voters, new_voters, learners]
            .into_iter()
            .flatten()
            .chain(failed)
            .find(is_absent)
            .map(Obstacle::Absent)
    }

    pub(super) fn describe_absence(&self, disk: DiskId) -> String {
        format!(
            "{} is down, and may return with a binary that does not know a new command. Start that node with \
             the new binary, or replace it",
            self.known.members.name(disk)
        )
    }
}

impl Server {
    /// Forgets the failures that are over, and settles an upgrade that has been complete for long enough.
    pub(in crate::server) fn review_upgrade(&mut self, cx: &Cx) {
        let Known { me, members, upgrade, .. } = self.phase.known_mut();
        upgrade.failed.retain(|disk, until| cx.now() < *until && disk != me && members.node(*disk).is_none());
        let is_complete = self.phase.member().is_some_and(|member| {
            member.known.vocabulary.has_new_names()
                && member.is_quorum_present()
                && member.find_obstacle(Novelty::New, &[], cx).is_none()
        });
        let Known { upgrade, vocabulary, .. } = self.phase.known_mut();
        if !is_complete {
            upgrade.complete_since = None;
        } else if cx.now() >= *upgrade.complete_since.get_or_insert(cx.now()) + SETTLES_AFTER {
            vocabulary.settle();
        }
    }
}

/// Establishes the command of a committed entry, which `machine` has yet to apply.
pub(in crate::server) fn establish(vocabulary: &mut Vocabulary, effect: &Effect, machine: &RunningMachine) {
    let Effect::Command(payload) = effect else { return };
    if !vocabulary.has_novel_names() {
        return;
    }
    match Envelope::decode(payload) {
        Some(Envelope { command: Some(command), .. }) => vocabulary.mark_used(&command),
        Some(Envelope { command: None, time, .. }) => {
            let first = machine.timers().iter().next();
            if let Some((_, timer)) = first.filter(|(_, timer)| timer.due <= time.max(machine.time())) {
                vocabulary.mark_used(&timer.command);
            }
        }
        None => {} // the machine stops the node
    }
}
