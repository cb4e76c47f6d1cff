//! Detects that this node's disk was rolled back, as by restoring a volume snapshot, and suspends its vote.
//!
//! Such a voter has forgotten entries and votes that it acknowledged, so it could help to elect a leader that
//! is missing committed entries. Voters therefore report their [`Progress`] to their peers. After opening its
//! disk, a node takes part in no election until it has asked each present peer what that peer remembers.
//!
//! If a peer remembers more than the disk holds, the node abstains until it has caught up with a leader. It
//! keeps its data and its disk id, because all voters may have been restored from images of different ages.
//! For that case there is one exception: once all voters are present, the node supports the most recent log.

use super::Server;
use super::context::Cx;
use super::second_store::Rival;
use crate::raft::message::{Body, ClientRequest, ClientResponse, Packet};
use crate::raft::replica::Replica;
use crate::storage::progress::{self, PeerProgress, Progress};
use crate::storage::record::{DiskId, Position};
use crate::support::logging::{log_line, warn_throttled};
use devts::Event;
use devts::toolkit::unblock_disk;
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::rollback";

/// The interval between two reports to a peer, and the timeout of each.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a node abstains before it logs what it is waiting for.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// Reports the progress of the sender's disk.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.progress", codec = "cbor", reply = Option<ProgressResponse>, background)]
pub(crate) struct ProgressReport {
    disk: DiskId,
    progress: Progress,
    is_abstaining: bool,
    /// See [`Server::is_stalled`]. Without the default, the schema of the event would change.
    #[serde(default)]
    is_stalled: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProgressResponse {
    /// The progress that the sender's disk had reported before.
    progress: Progress,
    /// The last position in the receiver's own Raft log.
    last: Position,
    /// The store that has superseded this one. A restarted node learns of it before it can be elected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rival: Option<Rival>,
}

/// The leader has noticed that this disk lost acknowledged entries. Unlike the periodic reports, that also
/// covers the most recent entries.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.rolled-back", codec = "cbor", reply = (), background)]
pub(crate) struct RolledBack {
    disk: DiskId,
}

/// The exchange of reports with one peer.
#[derive(Debug, Default)]
struct Exchange {
    /// Whether a request has completed, even with an error. A frozen peer must not block elections.
    was_asked: bool,
    /// The last report that the peer has responded to.
    confirmed: Option<Progress>,
    /// The peer's last log position.
    last: Option<Position>,
    next_report: Duration,
    /// Until when the peer counts as abstaining. It repeats its report for as long as it does.
    abstains_until: Duration,
    /// Likewise, until when the peer counts as stalled.
    stalled_until: Duration,
}

/// The state of a node that knows that its disk was rolled back.
#[derive(Debug)]
struct Abstention {
    since: Duration,
    /// The highest term that the disk is known to have had.
    term: u64,
    /// A leader's commit index from after the rollback. The node votes again once its disk has reached it.
    target: Option<u64>,
    next_request: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Rollback {
    /// What the disk held when it was opened. `None` for a new disk, which has nothing to lose.
    opened_with: Option<Progress>,
    /// The part of `opened_with` that was committed, which the first report to each peer contains.
    first_report: Progress,
    durable: Progress,
    exchanges: BTreeMap<DiskId, Exchange>,
    abstention: Option<Abstention>,
    /// Whether the rollback has been logged. Each peer may point it out.
    has_noticed: bool,
    /// The last request for a vote that had to wait.
    held_vote: Option<Packet>,
    peers: PeerProgress,
    has_unsaved_peers: bool,
    next_save: Duration,
}

impl Rollback {
    /// Starts over with a disk that has just been opened. A node that was abstaining continues to.
    pub(super) fn reopen(&mut self, replica: Option<&Replica>, peers: PeerProgress) {
        let durable = replica.map(Replica::progress).unwrap_or_default();
        *self = Rollback {
            opened_with: replica.map(|replica| Progress { index: replica.last().index, ..durable }),
            first_report: durable,
            durable,
            abstention: self.abstention.take().filter(|_| replica.is_some()),
            peers,
            ..Rollback::default()
        };
    }

    /// Forgets the peers that have left the store.
    ///
    /// Such a peer may return, and is then asked again. It remembers what this process has reported since it
    /// opened the disk, so from now on the answers are compared with the current progress.
    fn retain_exchanges(&mut self, is_relevant: impl Fn(&DiskId) -> bool) {
        let before = self.exchanges.len();
        self.exchanges.retain(|disk, _| is_relevant(disk));
        if self.exchanges.len() < before {
            self.opened_with = self.opened_with.map(|held| held.merged(self.durable));
            self.first_report = self.durable;
        }
    }

    fn has_asked(&self, peer: DiskId) -> bool {
        self.exchanges.get(&peer).is_some_and(|exchange| exchange.was_asked)
    }

    pub(super) fn persisted(&mut self, progress: Progress) {
        self.durable = self.durable.merged(progress);
    }
}

impl Server {
    /// Returns whether this node's vote is suspended, because its disk was rolled back.
    pub(crate) fn is_abstaining(&self) -> bool {
        self.rollback.abstention.is_some()
    }

    /// Returns whether the vote of a disk, which may be this node's, is known to be suspended.
    pub(super) fn abstains(&self, disk: DiskId, now: Duration) -> bool {
        match disk == self.me {
            true => self.is_abstaining(),
            false => self.rollback.exchanges.get(&disk).is_some_and(|exchange| now < exchange.abstains_until),
        }
    }

    /// Returns whether a disk, which may be this node's, is known to be of no use for a quorum at the moment.
    /// It is rolled back, full or hung, or is still missing committed entries.
    pub(super) fn is_stalled(&self, disk: DiskId, now: Duration) -> bool {
        self.abstains(disk, now)
            || if disk == self.me {
                self.journal.is_full()
                    || self.may_disk_hang(now)
                    || self.replica.as_ref().is_some_and(Replica::is_missing_commits)
            } else {
                self.rollback.exchanges.get(&disk).is_some_and(|exchange| now < exchange.stalled_until)
            }
    }

    /// Returns whether this node may support a candidate, or be one, whose log ends at `last`.
    pub(super) fn may_support(&self, last: Position) -> bool {
        let Some(replica) = &self.replica else { return false };
        let present = self.members.of_store(replica.founders());
        if !self.is_abstaining() {
            let was_asked = |disk: &DiskId| self.rollback.has_asked(*disk);
            return self.rollback.opened_with.is_none() || present.iter().all(was_asked);
        }
        let voters = replica.voters();
        let is_covered = |disk: &DiskId| {
            let theirs = self.rollback.exchanges.get(disk).and_then(|exchange| exchange.last);
            *disk == self.me || present.contains(disk) && theirs.is_some_and(|theirs| theirs <= last)
        };
        // The configuration is as old as the disk, so any node that is present may have become a voter since.
        let is_ahead = |disk: &DiskId| {
            self.rollback.exchanges.get(disk).is_some_and(|exchange| exchange.last > Some(last))
        };
        voters.voters.union(&voters.new_voters).all(is_covered) && !present.iter().any(is_ahead)
    }

    /// Returns a Raft message if the replica may handle it now.
    pub(super) fn admit(&mut self, packet: Packet) -> Option<Packet> {
        if let Body::RequestVote { last } = packet.body {
            // A candidate that has not introduced itself yet has not been asked either.
            let is_unknown = self.rollback.opened_with.is_some() && !self.rollback.has_asked(packet.from);
            if is_unknown || !self.may_support(last) {
                self.rollback.held_vote = Some(packet);
                return None;
            }
        }
        // The disk has forgotten that this term is over, and must not help its deposed leader to commit.
        let is_deposed = matches!(packet.body, Body::AppendEntries { .. })
            && self.rollback.abstention.as_ref().is_some_and(|abstention| packet.term < abstention.term);
        (!is_deposed).then_some(packet)
    }

    /// Sends the reports that are due, saves those of the peers, and ends an abstention.
    pub(super) fn review_progress(&mut self, cx: &mut Cx) {
        let Some(replica) = &self.replica else { return };
        let config = replica.voters();
        let present = self.members.of_store(replica.founders());
        let is_voter = |disk: &DiskId| config.voters.contains(disk) || config.new_voters.contains(disk);
        let is_relevant =
            |disk: &DiskId| present.contains(disk) || is_voter(disk) || config.learners.contains(disk);
        self.rollback.peers.retain(|disk, _| is_relevant(disk));
        self.rollback.retain_exchanges(is_relevant);
        for (disk, exchange) in &mut self.rollback.exchanges {
            exchange.last.take_if(|_| !present.contains(disk)); // its log may grow while it is out of sight
        }
        for disk in &present {
            self.report_to(*disk, is_voter(&self.me), cx);
        }
        let rollback = &mut self.rollback;
        if cx.now() >= rollback.next_save && std::mem::take(&mut rollback.has_unsaved_peers) {
            rollback.next_save = Duration::MAX;
            let disk = self.disk.clone();
            let peers = rollback.peers.clone();
            cx.then(unblock_disk(cx, move || progress::save(&*disk, &peers)), |server, cx, ()| {
                server.rollback.next_save = cx.now() + INTERVAL;
            });
        }
        self.review_abstention(cx);
    }

    fn report_to(&mut self, peer: DiskId, is_voter: bool, cx: &mut Cx) {
        let Some(node) = self.members.node(peer) else { return };
        let is_stalled = is_voter && self.is_stalled(self.me, cx.now());
        let rollback = &mut self.rollback;
        let exchange = rollback.exchanges.entry(peer).or_default();
        // Until the peer has said what it remembers, a newer report would be mistaken for an earlier one.
        let is_check = exchange.confirmed.is_none() && rollback.opened_with.is_some();
        let progress = if is_check { rollback.first_report } else { rollback.durable };
        let has_news = is_voter && exchange.confirmed != Some(progress);
        let is_needed =
            is_check || has_news || is_stalled || rollback.abstention.is_some() || self.rival.is_some();
        if !is_needed || cx.now() < exchange.next_report {
            return;
        }
        exchange.next_report = cx.now() + INTERVAL;
        let handle = cx.handle();
        let disk = self.me;
        let report =
            ProgressReport { disk, progress, is_abstaining: rollback.abstention.is_some(), is_stalled };
        let response = async move { handle.request(node, report).timeout(INTERVAL).await };
        let opened_with = rollback.opened_with.filter(|_| is_check);
        cx.then(response, move |server, cx, response| {
            let is_same_disk = server.me == disk;
            let Some(exchange) = server.rollback.exchanges.get_mut(&peer).filter(|_| is_same_disk) else {
                return;
            };
            exchange.was_asked = true;
            if let Ok(Some(ProgressResponse { progress: remembered, last, rival })) = response {
                exchange.confirmed = Some(progress);
                exchange.last = Some(last);
                server.consider_rival(rival, cx);
                if opened_with.is_some_and(|held| held.merged(remembered) != held) {
                    server.abstain(remembered.term, cx);
                }
            }
            if let Some(vote) = server.rollback.held_vote.take() {
                server.receive(vote, &mut None, cx);
            }
        });
    }

    /// Records a peer's report. Returns `None` while the disk is closed, so that the peer retries.
    pub(crate) fn on_report(&mut self, report: ProgressReport, now: Duration) -> Option<ProgressResponse> {
        let ProgressReport { disk, progress, is_abstaining, is_stalled } = report;
        let replica = self.replica.as_ref()?;
        if let Some(exchange) = self.rollback.exchanges.get_mut(&disk) {
            let until = |holds| if holds { now + 3 * INTERVAL } else { Duration::ZERO };
            exchange.abstains_until = until(is_abstaining);
            exchange.stalled_until = until(is_stalled);
        }
        let known = self.rollback.peers.entry(disk).or_default();
        let before = std::mem::replace(known, known.merged(progress));
        self.rollback.has_unsaved_peers |= *known != before;
        Some(ProgressResponse { progress: before, last: replica.last(), rival: self.rival.clone() })
    }

    /// Notifies a follower that it has lost entries which it had acknowledged to this leader.
    pub(super) fn report_rollback(&self, disk: DiskId, cx: &Cx) {
        let Some(node) = self.members.node(disk) else { return };
        let handle = cx.handle();
        cx.spawn(async move { _ = handle.request(node, RolledBack { disk }).await });
    }

    pub(crate) fn on_rolled_back(&mut self, RolledBack { disk }: RolledBack, cx: &Cx) {
        if disk == self.me {
            self.abstain(0, cx);
        }
    }

    /// Suspends this node's vote. `term` is a term that the disk is known to have had.
    fn abstain(&mut self, term: u64, cx: &Cx) {
        let rollback = &mut self.rollback;
        if !std::mem::replace(&mut rollback.has_noticed, true) {
            let text = "this node's disk holds less than it had acknowledged: it was restored from an old copy, \
                        such as a volume snapshot, or does not honor fsync. The node does not vote until it has \
                        caught up";
            log_line(cx, Level::Warn, LOG_TARGET, text);
            let now = cx.now();
            rollback.abstention = Some(Abstention { since: now, term, target: None, next_request: now });
        }
        if let Some(abstention) = &mut rollback.abstention {
            abstention.term = abstention.term.max(term);
        }
    }

    fn review_abstention(&mut self, cx: &mut Cx) {
        let leader = self.leader(cx.id());
        let Some(abstention) = &mut self.rollback.abstention else { return };
        if let Some(target) = abstention.target {
            if self.rollback.durable.index >= target {
                self.rollback.abstention = None;
                log_line(cx, Level::Info, LOG_TARGET, "this node has caught up, and votes again");
            }
            return;
        }
        if cx.now() >= abstention.since + WARN_AFTER {
            let text = "the store has no leader, and this node cannot vote because its disk is an old copy. Start \
                        all voters. If that does not help, run `devts store recover`";
            warn_throttled(cx, LOG_TARGET, "abstaining", text);
        }
        let Some(leader) = leader.filter(|_| cx.now() >= abstention.next_request) else { return };
        abstention.next_request = cx.now() + INTERVAL;
        let handle = cx.handle();
        let read_index =
            async move { handle.request(leader, ClientRequest::Read).timeout(4 * INTERVAL).await };
        cx.then(read_index, |server, _, response| {
            if let (Ok(ClientResponse::Read(index)), Some(abstention)) =
                (response, &mut server.rollback.abstention)
            {
                abstention.target.get_or_insert(index);
            }
        });
    }
}
