//! Stores the observers' reports about all members and evaluates them.
//!
//! Only the latest report of each observer about each member is kept. Reports are ordered by their
//! per-observer number, so duplicated or reordered gossip is harmless. A report applies to one incarnation
//! number of one process. It becomes void when the member restarts, or when the member *refutes* it by
//! raising its incarnation number.
//!
//! The caller supplies the time, each member's observers, and which reports count.

mod evaluation;
mod subject;

pub use evaluation::{Evaluation, Observers};

use super::liveness::Loss;
use super::tally::{Rule, Tally};
use crate::claim::{Claim, Report, Sight};
use crate::id::{Life, NodeId};
use crate::table::Table;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;
use subject::{LatestReport, Subject};

/// Number of [`Fact`]s retained per member. Older ones are dropped.
pub const FACTS: usize = 32;

/// An entry in the diagnostic history of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// When this node recorded the entry.
    pub at: Instant,
    /// The change that was recorded.
    pub what: What,
    /// Why contact was lost, if the entry is this node's own `Lost` report.
    pub loss: Option<Loss>,
}

/// The content of a [`Fact`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// An observer reported a changed observation.
    Saw {
        /// The observer.
        observer: NodeId,
        /// What the observer reported.
        sight: Sight,
        /// The member's incarnation number in the report.
        incarnation: u32,
    },
    /// So many observers lost contact that the member must refute their reports.
    Suspected(Box<Tally>),
    /// The member refuted the reports against it, and now has this incarnation number.
    Refuted(u32),
    /// The member was removed from the view.
    Down(Rule, Box<Tally>),
    /// The member is reachable again, but has been flapping. It is readmitted if it stays reachable for this
    /// long.
    Waits(Duration),
    /// The member joined or returned.
    In,
    /// The member left.
    Left,
    /// A newer process of the same node replaced the member.
    Replaced,
}

/// How a received report relates to the reports already stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Novelty {
    /// The report is a duplicate or outdated.
    Old,
    /// The report renews an earlier `Ok` from the same observer.
    Confirmation,
    /// The report says that a node removed the member, and another node reported the same shortly before. It
    /// can change the verdict, but need not be forwarded, since one removal report is enough to make the
    /// member refute.
    RepeatedRemoval,
    /// The report is new and can change the verdict.
    New,
}

/// The latest reports about all members.
#[derive(Clone, Debug)]
pub struct Evidence {
    grace: Duration,
    /// How long after a refutation a member is exempt from immediate removal. All of its observers may be
    /// partitioned from it and accuse it again, so it needs time for its next refutation.
    refutation_exemption: Duration,
    /// The number of this node's most recent report.
    last: u64,
    subjects: Table<NodeId, Subject>,
}

impl Evidence {
    /// Creates an empty store. `silent_after` is the timeout after which an observer reports a member as
    /// lost.
    pub fn new(grace: Duration, silent_after: Duration) -> Evidence {
        Evidence {
            grace,
            refutation_exemption: silent_after + grace * 2,
            last: 0,
            subjects: Table::default(),
        }
    }

    /// Records an observation by this node, and returns the report to gossip.
    pub fn report(&mut self, now: Instant, me: Life, subject: &Claim, sight: Sight) -> Report {
        self.last += 1;
        let number = self.last;
        let incarnation = subject.incarnation;
        let report = Report { observer: me, number, subject: subject.life, incarnation, sight };
        self.record(now, report);
        report
    }

    /// Stores a report unless a later one from the same observer is already known.
    pub fn record(&mut self, now: Instant, report: Report) -> Novelty {
        let Report { observer: Life { node: observer, .. }, sight, incarnation, .. } = report;
        let subject = self.subjects.get_or_insert_with(report.subject.node, Subject::default);
        let place = subject.find(observer);
        let before = place.ok().map(|at| subject.reports[at]);
        // Revoked reports take part in this check, so that a delayed duplicate cannot revive an accusation.
        if before.is_some_and(|before| !report.is_later_than(&before.report)) {
            return Novelty::Old;
        }
        // Checked before the insertion, so that the report does not match itself.
        let removed_before = subject.was_removed_since(now - self.grace, &report);
        let latest = LatestReport { report, at: now, revoked: false };
        match place {
            Ok(at) => subject.reports[at] = latest,
            Err(at) => {
                subject.reports.insert(at, latest);
                subject.drop_oldest_report();
            }
        }
        // Record only changes, so that periodic `Ok` reports do not flush the diagnostic history.
        let before = before.filter(|before| !before.revoked).map(|before| before.report.sight);
        if before != Some(sight) {
            subject.note(now, What::Saw { observer, sight, incarnation });
        }
        match sight {
            Sight::Ok if before == Some(Sight::Ok) => Novelty::Confirmation,
            Sight::Out if removed_before => Novelty::RepeatedRemoval,
            _ => Novelty::New,
        }
    }

    /// Returns whether exactly this report is stored. This is a fast path, since most reports arrive once per
    /// neighbour.
    pub fn has(&self, report: &Report) -> bool {
        self.last_report(report.observer.node, report.subject.node).as_ref() == Some(report)
    }

    fn latest(&self, observer: NodeId, subject: NodeId) -> Option<&LatestReport> {
        let subject = self.subjects.get(&subject)?;
        subject.find(observer).ok().map(|at| &subject.reports[at])
    }

    /// Returns the latest reports that apply to the process and incarnation number in `subject`.
    fn valid_reports(&self, subject: &Claim) -> impl Iterator<Item = &LatestReport> {
        let reports = self.subjects.get(&subject.life.node).into_iter().flat_map(|known| &known.reports);
        reports.filter(|latest| latest.applies_to(subject))
    }

    /// Returns an observer's latest report about a member.
    pub fn last_report(&self, observer: NodeId, subject: NodeId) -> Option<Report> {
        self.latest(observer, subject).map(|latest| latest.report)
    }

    /// Returns the time at which an observer's latest report about a member was recorded.
    pub fn reported_at(&self, observer: NodeId, subject: NodeId) -> Option<Instant> {
        self.latest(observer, subject).map(|latest| latest.at)
    }

    /// Returns an observer's latest observation and when it was recorded, if it still applies to `subject`.
    pub fn observation(&self, observer: NodeId, subject: &Claim) -> Option<(Sight, Instant)> {
        let latest = self.latest(observer, subject.life.node)?;
        latest.applies_to(subject).then_some((latest.report.sight, latest.at))
    }

    /// Returns a report that some node has removed `subject` from its view, unless the member has refuted
    /// that report.
    pub fn removal_report(&self, subject: &Claim) -> Option<Report> {
        self.valid_reports(subject).map(|latest| latest.report).find(|report| report.sight == Sight::Out)
    }

    /// Returns up to `many` accusations against a member by the given observers.
    pub fn accusations(&self, subject: &Claim, observers: &[NodeId], many: usize) -> Vec<Report> {
        let latest = observers.iter().filter_map(|observer| self.latest(*observer, subject.life.node));
        let against = latest.filter(|latest| latest.applies_to(subject) && latest.accuses());
        against.take(many).map(|latest| latest.report).collect()
    }

    /// Returns the report that supersedes an outdated accusation, and when it arrived.
    ///
    /// Returns `None` for one grace period after the newer report arrived, since it may still be on its way
    /// to the node that sent the outdated one.
    pub fn newer_report(&self, now: Instant, outdated: &Report) -> Option<(Report, Instant)> {
        let LatestReport { report, at, .. } = *self.latest(outdated.observer.node, outdated.subject.node)?;
        let missed = report.is_later_than(outdated) && now >= at + self.grace;
        (missed && outdated.sight != Sight::Ok).then_some((report, at))
    }

    /// Returns the latest report of each observer about each member, if it arrived at or after `since`.
    pub fn reports_since(&self, since: Instant) -> Vec<Report> {
        let latest = self.subjects.values().flat_map(|subject| &subject.reports);
        latest.filter(|latest| !latest.revoked && latest.at >= since).map(|latest| latest.report).collect()
    }

    /// Returns the reports that a new neighbour needs or may have missed.
    ///
    /// These are all reports about members that are accused, that have been removed, or that have a report
    /// from `since` or later. Only members for which `concern` returns `true` are included.
    pub fn standing(&self, since: Instant, concern: impl Fn(NodeId) -> bool) -> Vec<Report> {
        let matters = |latest: &LatestReport| latest.accuses() || (!latest.revoked && latest.at >= since);
        let concerned = self.subjects.iter().filter(|(node, _)| concern(**node)).map(|(_, subject)| subject);
        // Include a member's `Ok` reports along with the accusations. Accusations alone could make the
        // receiver remove a reachable member.
        let subjects = concerned.filter(|subject| subject.reports.iter().any(matters));
        let latest = subjects.flat_map(|subject| &subject.reports).filter(|latest| !latest.revoked);
        latest.map(|latest| latest.report).collect()
    }

    /// Returns the members with an accusation against them, whether or not it counts in the current view.
    pub fn accused(&self) -> impl Iterator<Item = NodeId> {
        let accused = |subject: &Subject| subject.reports.iter().any(LatestReport::accuses);
        self.subjects.iter().filter(move |(_, subject)| accused(subject)).map(|(node, _)| *node)
    }

    /// Returns whether there is an unrefuted accusation against `subject`.
    pub fn is_accused(&self, subject: &Claim) -> bool {
        self.valid_reports(subject).any(LatestReport::accuses)
    }

    /// Returns whether so many observers have lost contact with the member that it must refute their reports.
    pub fn is_suspected(&self, node: NodeId) -> bool {
        self.subjects.get(&node).is_some_and(|subject| subject.suspected)
    }

    /// Returns the observers that report the member as undialable, in ascending order.
    pub fn undialable(&self, subject: &Claim) -> Vec<NodeId> {
        let never = self.valid_reports(subject).filter(|latest| latest.report.sight == Sight::Undialable);
        never.map(LatestReport::observer).collect()
    }

    /// Returns whether some node has heard from a member since other observers reported it as undialable.
    ///
    /// An `Ok` from up to one grace period earlier also counts, because the two reports can arrive in a
    /// different order at each node.
    pub fn is_reachable(&self, subject: &Claim, counts: impl Fn(Life) -> bool) -> bool {
        let last = |sight: Sight| {
            let same = self.valid_reports(subject).filter(|latest| latest.report.sight == sight);
            same.filter(|latest| counts(latest.report.observer)).map(|latest| latest.at).max()
        };
        let never = last(Sight::Undialable);
        last(Sight::Ok).is_some_and(|heard| never.is_none_or(|at| at <= heard + self.grace))
    }

    /// Returns whether either member reports that it has no link to the other.
    pub fn is_cut(&self, a: &Claim, b: &Claim) -> bool {
        let accuses = |observer: &Claim, subject| {
            self.observation(observer.life.node, subject).is_some_and(|(sight, _)| sight != Sight::Ok)
        };
        accuses(a, b) || accuses(b, a)
    }

    // ---- membership changes and diagnostic history ----

    /// Appends an entry to a member's diagnostic history.
    pub fn note(&mut self, now: Instant, node: NodeId, what: What) {
        self.subjects.get_or_insert_with(node, Subject::default).note(now, what);
    }

    /// Attaches a cause to the `Lost` report that this node has just recorded.
    pub fn explain_loss(&mut self, me: NodeId, node: NodeId, why: Option<Loss>) {
        let last = self.subjects.get_mut(&node).and_then(|subject| subject.facts.back_mut());
        if let Some(Fact { what: What::Saw { observer, sight: Sight::Lost, .. }, loss, .. }) = last
            && *observer == me
        {
            *loss = why;
        }
    }

    /// Records that the caller has removed the member after [`Evaluation::Down`].
    pub fn removed(&mut self, now: Instant, node: NodeId, (rule, tally): (Rule, Tally)) {
        let subject = self.subjects.get_or_insert_with(node, Subject::default);
        subject.note(now, What::Down(rule, Box::new(tally)));
        subject.accused_since = None;
        subject.suspected = false;
    }

    /// Records that the caller has readmitted a member, which voids all accusations against it. `Ok` reports
    /// are kept for the next accusation.
    pub fn readmitted(&mut self, now: Instant, node: NodeId) {
        let subject = self.subjects.get_or_insert_with(node, Subject::default);
        subject.unstable_at = Some(now);
        subject.refuted_at = Some(now);
        subject.accused_since = None;
        subject.suspected = false;
        // Mark the accusations as revoked instead of deleting them. Their report numbers are still needed to
        // reject duplicates.
        subject.reports.iter_mut().for_each(|latest| latest.revoked |= latest.accuses());
    }

    /// Returns the time at which a member last refuted or was readmitted.
    pub fn refuted_at(&self, node: NodeId) -> Option<Instant> {
        self.subjects.get(&node)?.refuted_at
    }

    /// Returns the number of members that refuted or were readmitted at or after `when`.
    pub fn refuted_since(&self, when: Instant) -> usize {
        self.subjects.values().filter(|subject| subject.refuted_at.is_some_and(|at| at >= when)).count()
    }

    /// Extends the grace periods by `late`, the time for which this node was suspended and could not receive
    /// reports.
    pub fn forgive_suspension(&mut self, late: Duration) {
        for subject in self.subjects.values_mut() {
            // Shift the accusation and the reports by the same amount, which preserves their order.
            subject.accused_since = subject.accused_since.map(|since| since + late);
            subject.reports.iter_mut().for_each(|latest| latest.at = latest.at + late);
        }
    }

    /// Returns the time since which a member has been accused, and the latest report of each observer. Each
    /// report comes with its arrival time and whether it is revoked. Intended for tests that compare two
    /// nodes.
    pub fn reports_on(
        &self,
        node: NodeId,
    ) -> (Option<Instant>, impl Iterator<Item = (&Report, Instant, bool)>) {
        let subject = self.subjects.get(&node);
        let reports = subject.into_iter().flat_map(|subject| &subject.reports);
        let reports = reports.map(|latest| (&latest.report, latest.at, latest.revoked));
        (subject.and_then(|subject| subject.accused_since), reports)
    }

    /// Returns a member's diagnostic history, oldest entry first.
    pub fn facts(&self, node: NodeId) -> impl Iterator<Item = &Fact> {
        self.subjects.get(&node).into_iter().flat_map(|subject| &subject.facts)
    }

    /// Clears the diagnostic history but keeps the reports, to save memory when the store is cloned many
    /// times.
    pub fn forget_facts(&mut self) {
        self.subjects.values_mut().for_each(|subject| subject.facts.clear());
    }

    /// Records that a node has restarted, which voids all reports about and by its previous process.
    pub fn replaced(&mut self, now: Instant, node: NodeId) {
        let facts = self.subjects.remove(&node).map(|subject| subject.facts).unwrap_or_default();
        self.forget(node);
        let subject = self.subjects.get_or_insert_with(node, Subject::default);
        subject.facts = facts;
        subject.note(now, What::Replaced);
    }

    /// Drops all reports about and by a node.
    pub fn forget(&mut self, node: NodeId) {
        self.subjects.remove(&node);
        self.subjects
            .values_mut()
            .for_each(|subject| subject.reports.retain(|latest| latest.observer() != node));
    }
}

#[cfg(test)]
mod tests;
