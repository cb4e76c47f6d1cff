//! The evidence about one member: each observer's latest report, the accusation time, and the diagnostic
//! history.

use super::{FACTS, Fact, Observers, Tally, What};
use crate::claim::{Claim, Report, Sight};
use crate::id::{Life, NodeId};
use crate::time::Instant;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of reports stored per member, equal to the maximum cluster size. If a report were evicted
/// while still being gossiped, it would look new on every arrival and circulate forever.
pub(super) const MAX_OBSERVERS: usize = 2000;

/// The latest report of one observer.
#[derive(Clone, Copy, Debug)]
pub(super) struct LatestReport {
    pub(super) report: Report,
    /// When the report arrived.
    pub(super) at: Instant,
    /// Set if the member was readmitted after this report. The report is then kept only to reject duplicates.
    pub(super) revoked: bool,
}

impl LatestReport {
    /// Returns whether the report applies to the process and incarnation number in `subject`.
    pub(super) fn applies_to(&self, subject: &Claim) -> bool {
        let Report { subject: life, incarnation, .. } = self.report;
        !self.revoked && (life, incarnation) == (subject.life, subject.incarnation)
    }

    pub(super) fn observer(&self) -> NodeId {
        self.report.observer.node
    }

    /// Returns whether the report is an accusation that has not been revoked.
    pub(super) fn accuses(&self) -> bool {
        !self.revoked && self.report.sight != Sight::Ok
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Subject {
    /// When the current accusation was first evaluated. Grace periods are measured from here.
    pub(super) accused_since: Option<Instant>,
    pub(super) suspected: bool,
    /// When the member was last suspected, last refuted an accusation, or was last readmitted.
    pub(super) unstable_at: Option<Instant>,
    /// When the member last refuted or was readmitted.
    pub(super) refuted_at: Option<Instant>,
    /// Sorted by observer. A flat vector keeps lookups fast, since every report arrives once per neighbour.
    pub(super) reports: Vec<LatestReport>,
    pub(super) facts: VecDeque<Fact>,
}

impl Subject {
    /// Returns the index of an observer's report, or the index at which to insert it.
    pub(super) fn find(&self, observer: NodeId) -> Result<usize, usize> {
        self.reports.binary_search_by_key(&observer, LatestReport::observer)
    }

    /// Returns whether a removal of the same process and incarnation number was reported at or after `since`.
    pub(super) fn was_removed_since(&self, since: Instant, report: &Report) -> bool {
        self.reports.iter().filter(|latest| !latest.revoked && latest.at >= since).any(|latest| {
            let Report { subject, incarnation, sight, .. } = latest.report;
            (sight, subject, incarnation) == (Sight::Out, report.subject, report.incarnation)
        })
    }

    pub(super) fn drop_oldest_report(&mut self) {
        if self.reports.len() > MAX_OBSERVERS {
            let oldest = self.reports.iter().enumerate().min_by_key(|(_, latest)| latest.at);
            let (at, _) = oldest.expect("the report list is not empty");
            self.reports.remove(at);
        }
    }

    /// Returns the reports that count.
    ///
    /// Any member can vouch for the subject, but only its observers can accuse it. Otherwise non-observers
    /// would form the majority when many links are broken.
    fn valid_reports(
        &self,
        subject: &Claim,
        observers: &[NodeId],
        counts: impl Fn(Life) -> bool,
    ) -> Vec<LatestReport> {
        let reports = self.reports.iter().filter(|latest| latest.applies_to(subject));
        let reports = reports.filter(|latest| !latest.accuses() || observers.contains(&latest.observer()));
        reports.filter(|latest| counts(latest.report.observer)).copied().collect()
    }

    /// Tallies the reports, or returns `None` if no accusation counts.
    ///
    /// Also returns when the accusation started and when the last `Ok` expires. `local_contact` is this
    /// node's id and the time of its last frame from the member.
    pub(super) fn count(
        &mut self,
        now: Instant,
        subject: &Claim,
        Observers { all: observers, siblings }: Observers<'_>,
        local_contact: Option<(NodeId, Instant)>,
        grace: Duration,
        counts: impl Fn(Life) -> bool,
    ) -> Option<(Instant, Tally, Option<Instant>)> {
        let valid = self.valid_reports(subject, observers, counts);
        // Once all accusations are withdrawn, a later one starts new grace periods.
        if !valid.iter().any(LatestReport::accuses) {
            self.accused_since = None;
            self.suspected = false;
            return None;
        }
        // The grace period starts at the local evaluation, so no clock synchronisation is needed.
        let since = *self.accused_since.get_or_insert(now);

        // Collect the nodes that have heard from the member since the accusation. Each of them vouches for
        // the member for three grace periods. Reports are evaluated some time after they arrive, so an `Ok`
        // that is slightly older than `since` still counts.
        let is_local = |node: NodeId| local_contact.is_some_and(|(me, _)| me == node);
        let others = valid.iter().filter(|latest| !latest.accuses() && !is_local(latest.observer()));
        let others = others.filter(|latest| latest.at + grace / 8 >= since);
        let heard = others.map(|latest| (latest.observer(), latest.at));
        let heard = heard
            .chain(local_contact.filter(|(_, at)| *at >= since))
            .map(|(node, at)| (node, at + grace * 3));
        let (ok, until): (Vec<NodeId>, Vec<Instant>) = heard.filter(|(_, until)| now < *until).unzip();

        // A node cannot both accuse and vouch: a recent frame overrides this node's own earlier accusation.
        let reporting = |sights: &[Sight]| -> Vec<NodeId> {
            let reports = valid.iter().filter(|latest| sights.contains(&latest.report.sight));
            reports.map(LatestReport::observer).filter(|node| !ok.contains(node)).collect()
        };
        let lost = reporting(&[Sight::Lost, Sight::Out]);
        let undialable = reporting(&[Sight::Undialable]);
        // Immediate removal requires all accusations to be recent. An observer that lost its link long ago
        // may have reconnected without having reported that yet.
        let is_old = |latest: &LatestReport| latest.at + grace * 2 < now && lost.contains(&latest.observer());
        let is_accounted_for = |observer| lost.contains(observer) || siblings.contains(observer);
        let at_once = !lost.is_empty() && observers.iter().all(is_accounted_for) && !valid.iter().any(is_old);
        let tally = Tally { observers: observers.len(), lost, undialable, ok, at_once };
        Some((since, tally, until.into_iter().max()))
    }

    /// Appends to the diagnostic history, and updates the timestamps that depend on the entry.
    pub(super) fn note(&mut self, at: Instant, what: What) {
        if matches!(what, What::Suspected(_) | What::Refuted(_)) {
            self.unstable_at = Some(at);
        }
        if matches!(what, What::Refuted(_)) {
            self.refuted_at = Some(at);
            self.accused_since = None;
            self.suspected = false;
        }
        if self.facts.len() == FACTS {
            self.facts.pop_front();
        }
        self.facts.push_back(Fact { at, what, loss: None });
    }
}
