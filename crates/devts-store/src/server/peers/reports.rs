//! The reports that the nodes of a store exchange about their disks.
//!
//! Voters report their [`Progress`] to their peers, which respond with what they remembered before. Each node
//! also notes its own progress beside its log, which reveals a damaged end even if those peers are down. A
//! node that finds its disk rolled back starts an [`abstention`](super::abstention).
//!
//! A report also carries the [`Fitness`] of its sender.

use super::fitness::Fitness;
use crate::batching::Notices;
use crate::rules::rival::Rival;
use crate::rules::space::Supply;
use crate::rules::voting::{Voter, has_lost_end_of_log, is_rolled_back};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::known::peers_in_view;
use crate::server::member::Member;
use crate::storage::progress::{OwnProgress, Progress};
use crate::storage::record::{DiskId, Position};
use devts::__private::health::State;
use devts::Event;
use devts::toolkit::unblock_disk;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between two reports to a peer, and the timeout of each. It is also the interval between two
/// saves.
pub(in crate::server) const INTERVAL: Duration = Duration::from_millis(500);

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

/// A [`State`] as 0.1.6 sends and reads it. A node that is behind calls itself slow, and sets `is_behind`.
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
    fn new(disk: DiskId, progress: Progress, fitness: Fitness) -> ProgressReport {
        let Fitness { is_abstaining, is_stalled, supply, state } = fitness;
        let verdict = Verdict::of(state);
        let is_behind = state == State::Behind;
        ProgressReport { disk, progress, is_abstaining, is_stalled, supply, verdict, is_behind }
    }

    fn fitness(&self) -> Fitness {
        let state = match self.verdict {
            Verdict::Healthy => State::Well,
            Verdict::Slow if self.is_behind => State::Behind,
            Verdict::Slow => State::Slow,
            Verdict::Unable => State::Failed,
        };
        Fitness { is_abstaining: self.is_abstaining, is_stalled: self.is_stalled, supply: self.supply, state }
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
    /// The best recent time of a write to the receiver's journal. 0.1.6 omits it, and knows no notices.
    #[serde(default)]
    write_time: Option<Duration>,
}

/// The exchange of reports with one peer.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// Whether a request has completed, even with an error. A frozen peer must not block elections.
    was_asked: bool,
    /// The last report that the peer has responded to.
    confirmed: Option<Progress>,
    /// The peer's last log position.
    last: Option<Position>,
    next_report: Duration,
    /// The space and the state of this node in its last report to the peer.
    reported: (Supply, State),
    /// The fitness in the peer's last report, and when that arrived.
    pub(super) heard: Option<(Fitness, Duration)>,
}

impl Server {
    /// Records a peer's report. Returns `None` without a replica, so that the peer retries.
    pub(crate) fn on_report(&mut self, report: ProgressReport, cx: &Cx) -> Option<ProgressResponse> {
        let now = cx.now();
        let member = self.phase.member_mut()?;
        if let Some(exchange) = member.peers.exchanges.get_mut(&report.disk) {
            exchange.heard = Some((report.fitness(), now));
        }
        member.review_supplies(&self.common, now);
        let Member { peers, replica, known, replication, .. } = member;
        Some(ProgressResponse {
            progress: peers.remember(report.disk, report.progress),
            last: replica.last(),
            rival: known.rival.clone(),
            reinstatements: known.reinstatements,
            write_time: Some(replication.write_time()),
        })
    }

    /// Reports that this node is of no use for a quorum until its disk has been reopened. The report claims
    /// no progress, so it does not change what the peers remember.
    pub(in crate::server) fn report_failed_disk(&self, state: State, cx: &Cx) {
        let known = self.phase.known();
        if known.me == 0 {
            return; // the store has gone down while it was opened, so the peers count its disk as absent
        }
        let is_abstaining = known.rollback.is_abstaining();
        let fitness = Fitness { is_abstaining, is_stalled: true, supply: Supply::Ample, state };
        // A closed node ignores each `Hello`, so `known` does not learn of a peer that has returned.
        for peer in peers_in_view(cx) {
            let report = ProgressReport::new(known.me, Progress::default(), fitness);
            let node = cx.handle();
            cx.spawn(async move { _ = node.request(peer, report).timeout(INTERVAL).await });
        }
    }
}

impl Member {
    /// Suspends the vote if the log that has just been opened holds less than this node has noted.
    pub(in crate::server) fn check_end_of_log(&mut self, cx: &Cx) {
        let noted = self.peers.remembered.own;
        if self.peers.opened_with.is_some_and(|held| has_lost_end_of_log(held, noted)) {
            self.known.rollback.abstain(noted.committed.term, cx);
            // The tail proves nothing in a later term, and the node may restart before it has caught up.
            let committed = noted.committed.merged(Progress { term: 0, index: noted.tail.index });
            self.peers.note(OwnProgress { committed, ..noted });
        }
    }

    /// Returns what decides whether this node may vote.
    pub(in crate::server) fn voter(&self) -> Voter {
        let config = self.replica.voters();
        let exchanges = self.peers.exchanges.iter();
        Voter {
            me: self.known.me,
            is_reopened: self.peers.opened_with.is_some(),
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
        let is_relevant =
            |disk: &DiskId| present.contains(disk) || is_voter(disk) || config.learners.contains(disk);
        self.peers.retain_peers(is_relevant);
        self.replication.retain_followers(is_relevant);
        for (disk, exchange) in &mut self.peers.exchanges {
            exchange.last.take_if(|_| !present.contains(disk)); // its log may grow while it is out of sight
        }
        for disk in &present {
            self.report_to(*disk, is_voter(&self.known.me), common, cx);
        }
        self.save_progress_if_due(common, cx);
        self.review_abstention(cx);
    }

    fn save_progress_if_due(&mut self, common: &Common, cx: &Cx) {
        let peers = &mut self.peers;
        if cx.now() < peers.next_save || !std::mem::take(&mut peers.has_unsaved_changes) {
            return;
        }
        peers.next_save = Duration::MAX;
        let disk = common.directory.disk.clone();
        let remembered = peers.remembered.clone();
        self.then(cx, unblock_disk(cx, move || remembered.save(&*disk)), |member, _, cx, saved| {
            // The error needs no log line, because the journal reports a failing disk.
            member.peers.has_unsaved_changes |= saved.is_err();
            member.peers.next_save = cx.now() + INTERVAL;
            Ok(())
        });
    }

    fn report_to(&mut self, peer: DiskId, is_voter: bool, common: &Common, cx: &Cx) {
        let Some(node) = self.known.members.node(peer) else { return };
        let fitness = self.own_fitness(is_voter, common, cx.now());
        let Fitness { supply, state, .. } = fitness;
        let peers = &mut self.peers;
        let exchange = peers.exchanges.entry(peer).or_default();
        // Until the peer has said what it remembers, a newer report would be mistaken for an earlier one.
        let unchecked = peers.opened_with.filter(|_| exchange.confirmed.is_none());
        let progress = if unchecked.is_some() { peers.first_report } else { peers.durable };
        let has_news = is_voter && exchange.confirmed != Some(progress);
        let has_problem = fitness != Fitness::default() || self.known.is_superseded();
        let is_due = (unchecked.is_some() || has_news || has_problem) && cx.now() >= exchange.next_report;
        let has_changed = std::mem::replace(&mut exchange.reported, (supply, state)) != (supply, state);
        if !is_due && !has_changed {
            return;
        }
        let sent_at = cx.now();
        exchange.next_report = sent_at + INTERVAL;
        let handle = cx.handle();
        let report = ProgressReport::new(self.known.me, progress, fitness);
        let response = async move { handle.request(node, report).timeout(INTERVAL).await };
        self.then(cx, response, move |member, common, cx, response| {
            let Some(exchange) = member.peers.exchanges.get_mut(&peer) else { return Ok(()) };
            exchange.was_asked = true;
            if let Ok(Some(response)) = response {
                let ProgressResponse { progress: remembered, last, rival, reinstatements, write_time } =
                    response;
                let notices = write_time.map(|time| Notices::for_follower(time, cx.now() - sent_at));
                member.replication.set_notices(peer, notices.unwrap_or(Notices::Nothing));
                exchange.confirmed = Some(progress);
                exchange.last = Some(last);
                member.on_rival_of_peer(rival, reinstatements, cx);
                if unchecked.is_some_and(|held| is_rolled_back(held, remembered)) {
                    member.known.rollback.abstain(remembered.term, cx);
                }
            }
            let held_vote = member.peers.held_vote.take();
            held_vote.map_or(Ok(()), |vote| member.receive(vote, &mut None, common, cx))
        });
    }
}
