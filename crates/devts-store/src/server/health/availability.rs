//! Reports when the store survives fewer failures than its settings and its number of nodes suggest, and
//! other problems that need an operator.

use crate::raft::members::short;
use crate::raft::quorum::quorum_of;
use crate::raft::spread::survives_zone_loss;
use crate::raft::voters::MIN_RESILIENT;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::status::Availability;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::__private::Setting;
use devts::__private::health::State;
use log::Level;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a shortfall lasts before it is logged. An instance restarts faster than that.
const LOG_AFTER: Duration = Duration::from_secs(30);

/// A period in which the store is less available than intended.
#[derive(Debug)]
pub(in crate::server) struct Shortfall {
    next_log_line: Duration,
    /// The last problem that was logged. Another one may have another remedy, so it is logged too.
    logged: Option<String>,
}

/// Joins the problems that are present into one text.
pub(in crate::server) fn join_problems(problems: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    problems.into_iter().flatten().reduce(|first, second| format!("{first}. Also, {second}"))
}

impl Member {
    pub(in crate::server) fn availability(&self, common: &Common, cx: &Cx) -> Availability {
        let voters = self.replica.voters().voters;
        if self.known.is_superseded() {
            let problem = format!(
                "the instance at {} has a superseded store, and refuses all calls. See its log",
                cx.address()
            );
            return Availability { problem: Some(problem), ..Availability::default() };
        }
        let present = self.present_without_non_voters();
        let works = |disk: &DiskId| present.contains(disk) && self.counts_as_available(*disk, common, cx);
        let (working, broken): (Vec<DiskId>, Vec<DiskId>) = voters.iter().copied().partition(works);
        let quorum = quorum_of(voters.len());
        let members = &self.known.members;
        let zones = Vec::from_iter(working.iter().map(|disk| members.zone(*disk)));
        let has_zones = present.iter().any(|disk| members.zone(*disk).is_some());
        let problem = self
            .oversized_command(common, cx.now())
            .or_else(|| self.shortfall(working.len(), &broken, &present, cx))
            .or_else(|| self.persistence.volume().problem().map(String::from))
            .or_else(|| self.misplaced_vote(has_zones, cx));
        // Without a quorum, this node is the stray one, and its shortfall mentions the other store.
        let other_store = self.other_store().filter(|_| working.len() >= quorum);
        Availability {
            failures_tolerated: working.len().saturating_sub(quorum) as u64,
            problem: join_problems([problem, other_store]),
            survives_zone_loss: has_zones.then(|| survives_zone_loss(&zones, quorum)),
        }
    }

    /// Describes why the store survives fewer failures than it should. `present` has the voters and
    /// spares that are running.
    fn shortfall(
        &self,
        working: usize,
        broken: &[DiskId],
        present: &BTreeSet<DiskId>,
        cx: &Cx,
    ) -> Option<String> {
        let voters = working + broken.len();
        let tolerated = working.checked_sub(quorum_of(voters));
        // An operator who runs a second instance expects the store to survive one failure.
        let is_single = present.len().max(cx.expected()) == 1;
        let intended_voters = if is_single { 1 } else { cx.expected().max(MIN_RESILIENT) };
        let intended = (intended_voters - 1) / 2;
        let effect = match tolerated {
            None => "it has no quorum".into(),
            Some(tolerated) if tolerated >= intended => return None,
            Some(0) => "the next failure will stop it".into(),
            Some(tolerated) => {
                format!("it survives only {tolerated} of the {intended} failures that it should")
            }
        };
        let names = self.names(broken, cx);
        let remedy = match tolerated {
            _ if !broken.is_empty() && self.known.members.knows_backup() => {
                "A restore or a recovery is not complete".into()
            }
            None if self.known.members.knows_other_store(self.replica.founders()) => format!(
                "The instance at {} sees nodes of another store, so check its seeds. If they are right, restart or \
                 repair {names}, or run `devts store recover`",
                cx.address()
            ),
            None => format!("Restart or repair {names}. If their disks are lost, run `devts store recover`"),
            Some(_) if !broken.is_empty() => self.remedy_with_quorum(broken, present, cx),
            Some(_) if present.len() < intended_voters => format!("Run at least {intended_voters} instances"),
            Some(_) => "Wait for the new instances to become voters".into(),
        };
        Some(format!("{working} of {voters} voters work, so {effect}. {remedy}"))
    }

    /// Says what to do about the voters that do not work. Replacing one that is only behind, such as during a
    /// compaction of its storage engine, would discard a good replica and prolong the shortfall.
    fn remedy_with_quorum(&self, broken: &[DiskId], present: &BTreeSet<DiskId>, cx: &Cx) -> String {
        let is_lost = |disk: &DiskId| !present.contains(disk) || self.state_of(*disk, cx) == State::Failed;
        let (lost, behind): (Vec<DiskId>, Vec<DiskId>) = broken.iter().copied().partition(is_lost);
        let replace =
            (!lost.is_empty()).then(|| format!("Restart, repair or replace {}", self.names(&lost, cx)));
        let wait = behind.into_iter().map(|disk| {
            format!("The replica of {} is behind, and may catch up: see its log", self.name(disk, cx))
        });
        Vec::from_iter(replace.into_iter().chain(wait)).join(". ")
    }

    /// Describes the peers whose store has not superseded this one. This store keeps serving, or one stray
    /// instance could stop it, but it may be an empty one that was founded by mistake.
    fn other_store(&self) -> Option<String> {
        let members = &self.known.members;
        let peers = members.nodes().filter(|node| members.has_other_store(*node, self.replica.founders()));
        let names = peers.filter_map(|node| members.disk(node)).map(|disk| members.name(disk));
        let names = names.reduce(|first, second| format!("{first} and {second}"))?;
        Some(format!(
            "another store has a replica on {names}. If this store has the right data, as after a recovery or a \
             restore, stop that instance or reset its store. If this store has started empty by mistake, that \
             replica may have the missing data. Back up this store, whose writes will be lost, save the other one \
             with `devts backup --stale` and its address, and restore that file with `--replace --via KIND`"
        ))
    }

    /// Describes a voter that is set never to vote, or that has no zone in a store with zones.
    fn misplaced_vote(&self, has_zones: bool, cx: &Cx) -> Option<String> {
        let members = &self.known.members;
        let (voter, problem) = self.replica.voters().voters.into_iter().find_map(|disk| {
            if members.never_votes(disk) {
                let setting = Setting::NoVote.name_on(cx);
                Some((
                    disk,
                    format!("still votes despite {setting}. Start an instance that can take over its vote"),
                ))
            } else {
                let is_running = disk == self.known.me || members.node(disk).is_some();
                let is_unplaced = has_zones && is_running && members.zone(disk).is_none();
                let setting = Setting::Zone.name_on(cx);
                is_unplaced
                    .then(|| (disk, format!("has no zone, unlike other instances. Set {setting} there")))
            }
        })?;
        Some(format!("{} {problem}", self.name(voter, cx)))
    }

    fn names(&self, disks: &[DiskId], cx: &Cx) -> String {
        Vec::from_iter(disks.iter().map(|disk| self.name(*disk, cx))).join(" and ")
    }

    fn name(&self, disk: DiskId, cx: &Cx) -> String {
        match disk == self.known.me {
            true => format!("node {} at {}", short(cx.id()), cx.address()),
            false => self.known.members.name(disk),
        }
    }
}

impl Server {
    /// Sets the gauges, and logs the start and the end of a lasting shortfall.
    pub(in crate::server) fn publish_availability(&mut self, cx: &Cx) {
        let member = self.phase.member();
        let availability = member.map(|member| member.availability(&self.common, cx));
        let tolerated = availability.as_ref().map_or(0, |availability| availability.failures_tolerated);
        let is_degraded = availability.as_ref().is_none_or(|availability| availability.problem.is_some());
        let text = "how many more voters can fail before the store loses its quorum";
        cx.set_gauge("devts_store_failures_tolerated", text, tolerated);
        let text = "1 if the store is less available than intended, or sees another store";
        cx.set_gauge("devts_store_degraded", text, is_degraded.into());
        let health = self.diagnosis();
        let text = "1 if this replica is slow, is behind or has failed";
        cx.set_gauge("devts_store_slow", text, (health != State::Well).into());
        let text = "state of this replica: 0 if well, 1 if slow, 2 if behind, 3 if failed";
        cx.set_gauge("devts_store_health", text, health.level().into());
        if cx.zone().is_some() {
            let survives = availability.as_ref().and_then(|availability| availability.survives_zone_loss);
            let text = "1 if the store keeps its quorum after the loss of any one zone";
            cx.set_gauge("devts_store_survives_zone_loss", text, (survives == Some(true)).into());
        }

        // A missing store or quorum, and a superseded store, have warnings of their own.
        let Some(availability) = availability.filter(|_| member.is_some_and(Member::accepts_calls)) else {
            return;
        };
        let Some(problem) = availability.problem else {
            if self.common.shortfall.take().is_some_and(|shortfall| shortfall.logged.is_some()) {
                log_line(cx, Level::Info, "the store is as available as intended again");
            }
            return;
        };
        let next_log_line = cx.now() + LOG_AFTER;
        let shortfall = self.common.shortfall.get_or_insert(Shortfall { next_log_line, logged: None });
        if cx.now() >= shortfall.next_log_line && shortfall.logged.as_ref() != Some(&problem) {
            let text = format!("the store is less available than intended: {problem}");
            log_line(cx, Level::Warn, text);
            *shortfall = Shortfall { next_log_line, logged: Some(problem) };
        }
    }
}
