//! The reports that the nodes of a store exchange about their disks.
//!
//! Voters report their [`Progress`] to their peers, which respond with what they remembered before. Each node
//! also notes its own progress beside its log, which reveals a damaged end even if those peers are down. A
//! node that finds its disk rolled back starts an [`abstention`](super::abstention).
//!
//! A report also says whether the voter is stalled or short of space, and the [health](crate::server::health) of
//! its node.

use crate::raft::message::Packet;
use crate::raft::replica::Replica;
use crate::rules::rival::Rival;
use crate::rules::space::Supply;
use crate::rules::voting::{Voter, has_lost_end_of_log, is_rolled_back};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::progress::{OwnProgress, Progress, Remembered};
use crate::storage::record::{DiskId, Position};
use devts::__private::health::{HANGS_AFTER, State, announced_state};
use devts::Event;
use devts::toolkit::unblock_disk;
use devts_proto::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between two reports to a peer, and the timeout of each. It is also the interval between two
/// saves.
pub(in crate::server) const INTERVAL: Duration = Duration::from_millis(500);
/// How long a peer's state counts. A slow node's reports may be late, which must not return its vote.
const STATE_TTL: Duration = HANGS_AFTER;

/// Reports the progress of the sender's disk.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.progress", codec = "cbor", reply = Option<ProgressResponse>, background)]
pub(crate) struct ProgressReport {
    disk: DiskId,
    progress: Progress,
    is_abstaining: bool,
    /// See [`Member::is_stalled`]. Without the default, the schema of the event would change.
    #[serde(default)]
    is_stalled: bool,
    #[serde(default)]
    supply: Supply,
    #[serde(default)]
    verdict: Verdict,
    #[serde(default)]
    is_behind: bool,
}

/// A [`State`] as 0.1.5 sends and reads it. A node that is behind calls itself slow, and sets `is_behind`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
enum Verdict {
    #[default]
    Healthy,
    Slow,
    Unable,
}

impl Verdict {
    fn of(state: State) -> Verdict {
        match state {
            State::Well => Verdict::Healthy,
            State::Slow | State::Behind => Verdict::Slow,
            State::Failed => Verdict::Unable,
        }
    }
}

impl ProgressReport {
    fn state(&self) -> State {
        match self.verdict {
            Verdict::Healthy => State::Well,
            Verdict::Slow if self.is_behind => State::Behind,
            Verdict::Slow => State::Slow,
            Verdict::Unable => State::Failed,
        }
    }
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
    /// See [`Reinstate`](crate::server::life_cycle::second_store::Reinstate).
    #[serde(default)]
    reinstatements: u32,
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
    /// Likewise, the space that the peer has, and until when that counts.
    supply: (Supply, Duration),
    /// Likewise, the state of the peer's health.
    state: (State, Duration),
    /// The space and the state of this node in its last report to the peer.
    reported: (Supply, State),
}

/// The reports that a member has exchanged with its peers since it opened its disk.
#[derive(Debug, Default)]
pub(in crate::server) struct Reports {
    /// What the disk held when it was opened. `None` for a new disk, which has nothing to lose.
    opened_with: Option<Progress>,
    /// The part of `opened_with` that was committed, which the first report to each peer contains.
    first_report: Progress,
    durable: Progress,
    exchanges: SortedMap<DiskId, Exchange>,
    /// The last request for a vote that had to wait.
    held_vote: Option<Packet>,
    remembered: Remembered,
    has_unsaved_changes: bool,
    next_save: Duration,
}

impl Reports {
    pub(in crate::server) fn of_new_disk(remembered: Remembered) -> Reports {
        Reports { remembered, ..Reports::default() }
    }

    pub(in crate::server) fn of_reopened_disk(replica: &Replica, remembered: Remembered) -> Reports {
        let durable = replica.progress();
        let opened_with = Some(Progress { index: replica.last().index, ..durable });
        Reports { opened_with, first_report: durable, durable, remembered, ..Reports::default() }
    }

    /// Forgets the peers that have left the store.
    ///
    /// Such a peer may return, and is then asked again. It remembers what this process has reported since it
    /// opened the disk, so from now on the answers are compared with the current progress.
    fn retain_peers(&mut self, is_relevant: impl Fn(&DiskId) -> bool) {
        self.remembered.peers.retain(|disk, _| is_relevant(disk));
        let before = self.exchanges.len();
        self.exchanges.retain(|disk, _| is_relevant(disk));
        if self.exchanges.len() < before {
            self.opened_with = self.opened_with.map(|held| held.merged(self.durable));
            self.first_report = self.durable;
        }
    }

    pub(in crate::server) fn durable(&self) -> Progress {
        self.durable
    }

    pub(in crate::server) fn persisted(&mut self, progress: Progress, tail: Position) {
        self.durable = self.durable.merged(progress);
        let own = self.remembered.own;
        self.note(OwnProgress { committed: own.committed.merged(progress), tail: own.tail.max(tail), ..own });
    }

    /// Keeps a request for a vote until the next response to a report, which may allow the vote.
    pub(in crate::server) fn hold_vote(&mut self, request: Packet) {
        self.held_vote = Some(request);
    }

    /// Forgets the progress that this disk has lost. If no replica had those entries, the notes would reveal
    /// the same loss at each start.
    pub(in crate::server) fn forget_loss(&mut self, disk: DiskId) {
        self.note(OwnProgress { disk, committed: self.durable, tail: Position::default() });
    }

    fn note(&mut self, own: OwnProgress) {
        self.has_unsaved_changes |= std::mem::replace(&mut self.remembered.own, own) != own;
    }
}

impl Server {
    /// Records a peer's report. Returns `None` without a replica, so that the peer retries.
    pub(crate) fn on_report(&mut self, report: ProgressReport, cx: &Cx) -> Option<ProgressResponse> {
        let ProgressReport { disk, progress, is_abstaining, is_stalled, supply, .. } = report;
        let now = cx.now();
        let member = self.phase.member_mut()?;
        if let Some(exchange) = member.reports.exchanges.get_mut(&disk) {
            let until = |holds| if holds { now + 3 * INTERVAL } else { Duration::ZERO };
            exchange.abstains_until = until(is_abstaining);
            exchange.stalled_until = until(is_stalled);
            exchange.supply = (supply, until(true));
            exchange.state = (report.state(), now + STATE_TTL);
        }
        member.review_supplies(&self.common, now);
        let Member { reports, replica, known, .. } = member;
        let remembered = reports.remembered.peers.entry(disk).or_default();
        let before = std::mem::replace(remembered, remembered.merged(progress));
        reports.has_unsaved_changes |= *remembered != before;
        Some(ProgressResponse {
            progress: before,
            last: replica.last(),
            rival: known.rival.clone(),
            reinstatements: known.reinstatements,
        })
    }
}

impl Member {
    /// Suspends the vote if the log that has just been opened holds less than this node has noted.
    pub(in crate::server) fn check_end_of_log(&mut self, cx: &Cx) {
        let noted = self.reports.remembered.own;
        if self.reports.opened_with.is_some_and(|held| has_lost_end_of_log(held, noted)) {
            self.known.rollback.abstain(noted.committed.term, cx);
            // The tail proves nothing in a later term, and the node may restart before it has caught up.
            let committed = noted.committed.merged(Progress { term: 0, index: noted.tail.index });
            self.reports.note(OwnProgress { committed, ..noted });
        }
    }

    /// Returns whether the vote of a disk, which may be this node's, is known to be suspended.
    pub(in crate::server) fn abstains(&self, disk: DiskId, now: Duration) -> bool {
        match disk == self.known.me {
            true => self.known.rollback.is_abstaining(),
            false => self.reports.exchanges.get(&disk).is_some_and(|exchange| now < exchange.abstains_until),
        }
    }

    /// Returns whether a disk, which may be this node's, is known to be of no use for a quorum at the moment.
    /// It is rolled back, full or hung, or is still missing committed entries.
    pub(in crate::server) fn is_stalled(&self, disk: DiskId, now: Duration) -> bool {
        self.abstains(disk, now)
            || if disk == self.known.me {
                self.is_silent(now) || self.replica.is_missing_commits()
            } else {
                self.reports.exchanges.get(&disk).is_some_and(|exchange| now < exchange.stalled_until)
            }
    }

    /// Returns how much space a disk, which may be this node's, is known to have.
    pub(in crate::server) fn supply_of(&self, disk: DiskId, common: &Common, now: Duration) -> Supply {
        match self.reports.exchanges.get(&disk).map(|exchange| exchange.supply) {
            _ if disk == self.known.me => self.supply(common),
            Some((supply, until)) if now < until => supply,
            _ => Supply::Ample,
        }
    }

    /// Returns the state in which a disk, which may be this node's, is known to be.
    pub(in crate::server) fn state_of(&self, disk: DiskId, cx: &Cx) -> State {
        let reported = match self.reports.exchanges.get(&disk).map(|exchange| exchange.state) {
            _ if disk == self.known.me => return self.health.state(),
            Some((state, until)) if cx.now() < until => state,
            _ => State::Well,
        };
        // A replica that hangs in a turn, such as the `apply` of a `Machine`, sends no reports.
        self.known.members.node(disk).map_or(reported, |node| reported.max(announced_state(cx, node)))
    }

    /// Returns what decides whether this node may vote.
    pub(in crate::server) fn voter(&self) -> Voter {
        let config = self.replica.voters();
        let exchanges = self.reports.exchanges.iter();
        Voter {
            me: self.known.me,
            is_reopened: self.reports.opened_with.is_some(),
            is_abstaining: self.known.rollback.is_abstaining(),
            voters: &config.voters | &config.new_voters,
            present: self.present_peers(),
            asked: exchanges
                .clone()
                .filter(|(_, exchange)| exchange.was_asked)
                .map(|(disk, _)| *disk)
                .collect(),
            log_ends: exchanges.filter_map(|(disk, exchange)| Some((*disk, exchange.last?))).collect(),
        }
    }

    /// Sends the reports that are due, saves those of the peers, and ends an abstention.
    pub(in crate::server) fn review_progress(&mut self, common: &Common, cx: &Cx) {
        let config = self.replica.voters();
        let present = self.present_peers();
        let is_voter = |disk: &DiskId| config.voters.contains(disk) || config.new_voters.contains(disk);
        self.reports
            .retain_peers(|disk| present.contains(disk) || is_voter(disk) || config.learners.contains(disk));
        for (disk, exchange) in &mut self.reports.exchanges {
            exchange.last.take_if(|_| !present.contains(disk)); // its log may grow while it is out of sight
        }
        for disk in &present {
            self.report_to(*disk, is_voter(&self.known.me), common, cx);
        }
        let reports = &mut self.reports;
        if cx.now() >= reports.next_save && std::mem::take(&mut reports.has_unsaved_changes) {
            reports.next_save = Duration::MAX;
            let disk = common.directory.disk.clone();
            let remembered = reports.remembered.clone();
            self.then(cx, unblock_disk(cx, move || remembered.save(&*disk)), |member, _, cx, saved| {
                // The error needs no log line, because the journal reports a failing disk.
                member.reports.has_unsaved_changes |= saved.is_err();
                member.reports.next_save = cx.now() + INTERVAL;
                Ok(())
            });
        }
        self.review_abstention(cx);
    }

    fn report_to(&mut self, peer: DiskId, is_voter: bool, common: &Common, cx: &Cx) {
        let Some(node) = self.known.members.node(peer) else { return };
        let is_stalled = is_voter && self.is_stalled(self.known.me, cx.now());
        let is_abstaining = self.known.rollback.is_abstaining();
        let supply = if is_voter { self.supply(common) } else { Supply::Ample };
        let state = self.health.state();
        let reports = &mut self.reports;
        let exchange = reports.exchanges.entry(peer).or_default();
        // Until the peer has said what it remembers, a newer report would be mistaken for an earlier one.
        let unchecked = reports.opened_with.filter(|_| exchange.confirmed.is_none());
        let progress = if unchecked.is_some() { reports.first_report } else { reports.durable };
        let has_news = is_voter && exchange.confirmed != Some(progress);
        let has_problem = is_stalled
            || is_abstaining
            || (supply, state) != Default::default()
            || self.known.is_superseded();
        let is_due = (unchecked.is_some() || has_news || has_problem) && cx.now() >= exchange.next_report;
        let has_changed = std::mem::replace(&mut exchange.reported, (supply, state)) != (supply, state);
        if !is_due && !has_changed {
            return;
        }
        exchange.next_report = cx.now() + INTERVAL;
        let handle = cx.handle();
        let report = ProgressReport {
            disk: self.known.me,
            progress,
            is_abstaining,
            is_stalled,
            supply,
            verdict: Verdict::of(state),
            is_behind: state == State::Behind,
        };
        let response = async move { handle.request(node, report).timeout(INTERVAL).await };
        self.then(cx, response, move |member, common, cx, response| {
            let Some(exchange) = member.reports.exchanges.get_mut(&peer) else { return Ok(()) };
            exchange.was_asked = true;
            if let Ok(Some(response)) = response {
                let ProgressResponse { progress: remembered, last, rival, reinstatements } = response;
                exchange.confirmed = Some(progress);
                exchange.last = Some(last);
                member.on_rival_of_peer(rival, reinstatements, cx);
                if unchecked.is_some_and(|held| is_rolled_back(held, remembered)) {
                    member.known.rollback.abstain(remembered.term, cx);
                }
            }
            let held_vote = member.reports.held_vote.take();
            held_vote.map_or(Ok(()), |vote| member.receive(vote, &mut None, common, cx))
        });
    }
}
