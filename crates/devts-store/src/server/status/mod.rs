//! The server's status report and its gauges.

pub(super) mod latencies;
pub(super) mod usage;

use super::Server;
use super::context::Cx;
use super::member::Member;
use crate::lease_state::grant::Grant;
use crate::lease_state::ledger;
use crate::lease_state::runs::Runs;
use crate::raft::replica::Replica;
use crate::raft::timer::ELECTION;
use crate::server::health::availability::join_problems;
use crate::status::voter::Voter;
use crate::status::{Availability, LeaseInfo, ReplicaStatus, Status};
use crate::storage::map::LEASES;
use crate::support::logging::warn_throttled;
use crate::support::stamp::Stamp;
use devts::__private::health::State;
use devts::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use usage::report_map_usage;

/// The name of a gauge, its help text, and a function that computes its value.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> u64);

/// Sums over the replicated outcomes, so every node reports the runs of a node that has died.
const RUN_GAUGES: [Gauge<Runs>; 4] = [
    ("devts_store_runs_completed", "due times of all schedules that completed", |runs| runs.completed),
    ("devts_store_runs_failed", "due times of all schedules that failed", |runs| runs.failed),
    ("devts_store_runs_interrupted", "due times of all schedules that were interrupted", |runs| {
        runs.interrupted
    }),
    ("devts_store_runs_skipped", "due times of all schedules that were skipped", |runs| runs.skipped),
];

const GAUGES: [Gauge<Status>; 6] = [
    ("devts_store_leads", "1 if this node is the leader and has a quorum", |status| status.leads.into()),
    ("devts_store_voters", "number of voters, as known to this node", |status| status.voters),
    ("devts_store_term", "current Raft term", |status| status.term),
    ("devts_store_applied", "index of the last Raft log entry applied on this node", |status| status.applied),
    ("devts_store_writes_waiting", "writes at this node that wait for a quorum", |status| status.waiting),
    ("devts_store_leases", "leases that this node holds", |status| status.holds),
];

impl Server {
    pub(crate) fn status(&self, cx: &Cx) -> Status {
        let found = self.map_at(0).into_iter().flat_map(|map| map.scan(LEASES));
        let stamp = |millis| Stamp::at(Duration::from_millis(millis));
        let run = |secs| (secs > 0).then(|| Stamp::at(Duration::from_secs(secs)));
        let leases = found.filter_map(|(key, value)| {
            let grant = Grant::read(value).ok()?;
            Some(LeaseInfo {
                name: key.strip_prefix(LEASES)?.to_owned(),
                node: NodeId::new(grant.node).filter(|_| !grant.is_free()),
                fence: grant.fencing_token(value.version),
                last: grant.once.map(|(last, _)| last),
                since: stamp(grant.since),
                until: stamp(grant.renewed + grant.duration),
                duration: Duration::from_millis(grant.duration),
                next_run: run(grant.plan.next),
                last_run: run(grant.plan.last),
                runs: None,
            })
        });
        let availability = self.phase.member().map(|member| {
            let availability = member.availability(&self.common, cx);
            // An instance that does not serve has that reason in the status of its replica.
            let serves = member.health.state() < State::Behind;
            let problems = [
                member.known.comparison_alarm(&self.common),
                self.common.machine.storage_problem().map(String::from),
                availability.problem,
                self.common.excess(cx).map(|excess| excess.describe().into()),
                member
                    .why_unwell(&self.common, cx)
                    .filter(|_| serves)
                    .map(|why| format!("at {}, {why}", cx.address())),
            ];
            Availability { problem: join_problems(problems), ..availability }
        });
        let replica = Some(self.replica_status(cx));
        Status { leases: leases.collect(), availability, replica, ..self.status_without_leases(cx.now()) }
    }

    pub(crate) fn voters(&self, cx: &Cx) -> Vec<Voter> {
        let known = self.phase.known();
        let view = cx.view();
        let describe = |disk| {
            let node = if disk == known.me { Some(cx.id()) } else { known.members.node(disk) };
            let member = node.and_then(|node| view.member(node)).cloned();
            let address = member.as_ref().map(|member| member.address).or(known.members.last_address(disk));
            Voter { disk, member, address }
        };
        self.phase.replica().into_iter().flat_map(|replica| replica.voters().voters).map(describe).collect()
    }

    fn replica_status(&self, cx: &Cx) -> ReplicaStatus {
        let common = &self.common;
        let known = self.phase.known();
        let member = self.phase.member();
        let objection = self.objection(cx);
        let transfer = common.transfer().map(|transfer| transfer.progress());
        let with_state =
            self.phase.replica().filter(|replica| replica.applied() > 0 && common.host.has_state(replica));
        let absent_voters =
            member.map(|member| &member.replica.voters().voters - &member.present()).unwrap_or_default();
        ReplicaStatus {
            store_id: self.store_id(),
            can_serve: objection.as_ref().is_none_or(|objection| objection.can_serve),
            problem: objection.map(|objection| objection.reason),
            machine_applied: with_state.map(|replica| common.host.applied_at(Some(replica)).index),
            log_bytes: member.map_or(0, |member| {
                member.persistence.retained_bytes() + member.replica.bytes_since_checkpoint() as u64
            }),
            transfer_bytes: transfer.map(|(done, _)| done),
            transfer_size: transfer.and_then(|(_, size)| size),
            compared: known.comparisons.last(),
            differs: known.difference(common).is_some(),
            absent_voters: absent_voters.into_iter().map(|disk| known.members.last_address(disk)).collect(),
            zone: cx.zone().map(String::from),
            never_votes: !cx.may_vote(),
            is_abstaining_voter: known.rollback.is_abstaining()
                && member.is_some_and(|member| member.replica.voters().voters.contains(&known.me)),
        }
    }

    fn status_without_leases(&self, now: Duration) -> Status {
        let member = self.phase.member();
        let known = self.phase.known();
        let voters = self.phase.replica().map(Replica::voters).unwrap_or_default();
        Status {
            // No follower starts an election within the minimum election timeout.
            leads: member.is_some_and(Member::serves_as_leader) && self.leads_quorum(now, ELECTION),
            votes: voters.voters.contains(&known.me) && !known.rollback.is_abstaining(),
            voters: voters.voters.len() as u64,
            term: self.term(),
            applied: self.applied(),
            waiting: member.map_or(0, |member| member.proposals.waiting_writes() as u64),
            holds: self.common.ownerships.iter().filter(|ownership| !ownership.has_ended()).count() as u64,
            leases: Vec::new(),
            availability: None,
            replica: None,
        }
    }

    /// Returns the outcomes of all schedules in the local replica, by lease name.
    pub(crate) fn runs(&self) -> BTreeMap<String, Runs> {
        let ledgers = self.map_at(0).into_iter().flat_map(ledger::all);
        ledgers.map(|(name, ledger)| (name.to_owned(), ledger.runs)).collect()
    }

    pub(crate) fn publish_gauges(&mut self, cx: &mut Cx) {
        let status = self.status_without_leases(cx.now());
        GAUGES.iter().for_each(|(name, text, value)| cx.set_gauge(name, text, value(&status)));
        let text = "size of the Raft log that this node keeps on disk for followers that are behind";
        cx.set_gauge(
            "devts_store_retained_log_bytes",
            text,
            self.phase.member().map_or(0, |member| member.persistence.retained_bytes()),
        );
        self.publish_availability(cx);
        self.publish_comparison_gauges(cx);
        self.count_subscribers(cx);
        self.common.latencies.publish(cx);
        if let Some(map) = self.map_at(0) {
            report_map_usage(map, cx);
        }
        let common = &self.common;
        common.host.publish_gauges(self.phase.replica(), common.machine_type, &common.machine, cx);
        let runs = self.runs();
        for (name, text, value) in RUN_GAUGES {
            cx.set_gauge(name, text, runs.values().map(value).sum());
        }
        // Without a replica the machine has its default state, whose gauges would mislead.
        if self.map_at(1).is_some()
            && let Err(error) = common.machine.read(|state| state.publish_gauges(cx, self.time(cx)))
        {
            let text = format!("cannot publish the gauges of `{}`: {error}", common.machine_type.name);
            warn_throttled(cx, "gauges", text);
        }
    }
}
