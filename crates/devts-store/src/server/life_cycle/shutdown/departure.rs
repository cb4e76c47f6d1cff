//! Decides whether the stop of this node would cost the store its quorum.
//!
//! The leader cannot decide that alone. On an overloaded machine there may be no leader for a while, and the
//! nodes that should take over may be missing from the view, which looks like a stop of the whole cluster.
//! A peer therefore counts as staying until it has announced its stop or has left.

use crate::raft::quorum::quorum_of;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, with_store_name};
use devts_proto::sorted::SortedMap;
use log::Level;
use std::collections::BTreeSet;
use std::time::Duration;

/// A quorum that was lost less than this long before the stop signal is expected to return.
const RECENT: Duration = Duration::from_secs(10);
/// Stops that are further apart than this are not part of one shutdown of the cluster.
const SAME_SHUTDOWN: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(in crate::server) struct Departure {
    /// The peers that have been present, and are not known to stop. An absent one is forgotten when it is
    /// removed from the Raft configuration, unless it is in `seen_since_signal`.
    successors: BTreeSet<DiskId>,
    seen_since_signal: BTreeSet<DiskId>,
    /// When each disk was last present. Until the signal, entries expire after [`SAME_SHUTDOWN`].
    last_seen: SortedMap<DiskId, Duration>,
    last_quorum_at: Option<Duration>,
    signalled_at: Option<Duration>,
    /// Whether the handover has run out of time while the quorum depended on this node.
    has_failed: bool,
}

impl Departure {
    /// Must run before `Members` forgets which disks have left.
    pub(in crate::server) fn track_successors(&mut self, member: &Member, cx: &Cx) {
        if member.accepts_calls() {
            self.last_quorum_at = Some(cx.now());
        }
        let Departure { successors, seen_since_signal, last_seen, signalled_at, .. } = self;
        last_seen.extend(member.present().into_iter().map(|disk| (disk, cx.now())));
        last_seen.retain(|_, seen_at| signalled_at.unwrap_or(cx.now()) < *seen_at + SAME_SHUTDOWN);
        let staying = member.staying();
        if cx.is_draining() {
            signalled_at.get_or_insert(cx.now());
            seen_since_signal.extend(&staying);
        }
        let Member { replica, known, .. } = member;
        let learners = replica.voters().learners;
        successors.extend(staying);
        successors.retain(|disk| {
            let is_known =
                replica.is_voter(*disk) || learners.contains(disk) || seen_since_signal.contains(disk);
            is_known && *disk != known.me && !known.members.is_leaving(*disk)
        });
    }

    /// Returns whether a spare stays, including one that has yet to join the store.
    fn has_successor_without_vote(&self, Member { replica, known, .. }: &Member, cx: &Cx) -> bool {
        let voters = replica.voters().voters;
        let can_succeed = |disk: DiskId| !known.members.is_leaving(disk) && !known.members.never_votes(disk);
        let is_spare = |disk: &DiskId| *disk != known.me && !voters.contains(disk) && can_succeed(*disk);
        self.successors.union(&known.members.blank(known.me)).any(is_spare) || known.awaits_hello(cx)
    }

    /// Returns whether the operator has just stopped most voters without starting a replacement. That is how
    /// a whole cluster is shut down, at once or one instance after another.
    pub(super) fn is_cluster_stopping(&self, member: &Member, cx: &Cx) -> bool {
        let voters = member.replica.voters().voters;
        let stops_too = |disk| member.known.members.is_leaving(disk) && self.last_seen.contains_key(&disk);
        let remaining = voters.iter().filter(|disk| **disk != member.known.me && !stops_too(**disk));
        remaining.count() < quorum_of(voters.len().min(cx.expected()))
            && !self.has_successor_without_vote(member, cx)
    }

    /// Returns whether nodes that are meant to keep running would lose their quorum if this one left now.
    pub(super) fn is_quorum_at_stake(&self, member: &Member, cx: &Cx) -> bool {
        let Member { replica, known, .. } = member;
        let signalled_at = self.signalled_at.unwrap_or(cx.now());
        let had_quorum = self.last_quorum_at.is_some_and(|at| signalled_at < at + RECENT);
        let has_successor = replica.has_unfinished_change() || self.has_successor_without_vote(member, cx);
        let can_hand_over = member.accepts_calls() || (had_quorum && has_successor);
        let may_be_voter = replica.is_voter(known.me) || !replica.are_voters_stable();
        !known.is_superseded()
            && can_hand_over
            && may_be_voter
            && !member.keeps_quorum_without(known.me, cx)
            && !self.is_cluster_stopping(member, cx)
    }

    /// Returns whether this stop counts as a shutdown of the cluster, and ends the quorum of a running peer.
    fn strands_peer(&self, member: &Member, cx: &Cx) -> bool {
        member.accepts_calls()
            && self.is_cluster_stopping(member, cx)
            && member.staying().iter().any(|disk| *disk != member.known.me)
    }

    /// Records that the node leaves without the leader's permission, because the time is up.
    pub(super) fn give_up_handover(&mut self, member: &Member, cx: &Cx) {
        self.has_failed = self.is_quorum_at_stake(member, cx);
        if !self.has_failed {
            let text = "stopping, although no leader has confirmed the handover before the deadline of the stop. \
                        If calls fail with `NoMajority`, restart this node with its directory";
            log_line(cx, Level::Warn, text);
        }
    }

    /// Fails the stop if it costs the quorum. This runs in the `stopping` hook, because an earlier error
    /// would stop the store before the nodes that use it.
    pub(super) fn report(&self, member: Option<&Member>, cx: &Cx) {
        if self.has_failed {
            let text = "this stop leaves the other instances without a quorum, because too few of them could take \
                        over before its deadline. Restart this instance with its directory. If that is lost, run \
                        `devts store recover`";
            cx.stop_with_error(with_store_name(cx, text));
        } else if member.is_some_and(|member| self.strands_peer(member, cx)) {
            let text = "most voters have been stopped, so the remaining instances have no quorum. Unless you are \
                        shutting down the cluster, restart this instance with its directory";
            log_line(cx, Level::Warn, text);
        }
    }
}
