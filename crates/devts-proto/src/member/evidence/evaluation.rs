//! Decides from the reports when to remove a member, when to refute, and when to vouch for an accused member.

use super::{Evidence, What};
use crate::claim::{Claim, Sight};
use crate::id::{Life, NodeId};
use crate::member::{Rule, Tally, Thresholds};
use crate::time::Instant;
use alloc::boxed::Box;

/// For this many grace periods after an observer was itself suspected, its accusation alone cannot remove a
/// member.
const UNSTABLE_GRACE_PERIODS: u32 = 60;

/// The verdict on a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evaluation {
    /// No accusation counts against the member.
    Fine,
    /// The member is accused, and must be evaluated again no later than this time.
    Accused(Instant),
    /// The member has failed.
    Down(Rule, Tally),
}

/// The observers of a member.
#[derive(Clone, Copy, Debug)]
pub struct Observers<'a> {
    /// All observers whose reports count.
    pub all: &'a [NodeId],
    /// The observers that have crashed together with the member, such as those in its own OS process. It can
    /// be removed immediately without their reports.
    pub siblings: &'a [NodeId],
}

impl<'a> Observers<'a> {
    fn independent(all: &'a [NodeId]) -> Observers<'a> {
        Observers { all, siblings: &[] }
    }
}

impl Evidence {
    /// Evaluates the reports about `subject`.
    ///
    /// `last_heard` holds this node's id and the time at which it last received a frame from `subject` on a
    /// direct link. `counts` returns whether the reports of a process count, which they do while that process
    /// is in the view.
    pub fn evaluate(
        &mut self,
        now: Instant,
        subject: &Claim,
        observers: &[NodeId],
        last_heard: (NodeId, Option<Instant>),
        counts: impl Fn(Life) -> bool,
    ) -> Evaluation {
        self.evaluate_with(now, subject, Observers::independent(observers), last_heard, counts)
    }

    /// Like [`Evidence::evaluate`], for a member that may run in the same OS process as some of its
    /// observers.
    pub fn evaluate_with(
        &mut self,
        now: Instant,
        subject: &Claim,
        observers: Observers<'_>,
        (me, heard): (NodeId, Option<Instant>),
        counts: impl Fn(Life) -> bool,
    ) -> Evaluation {
        let grace = self.grace;
        let local_contact = heard.map(|at| (me, at));
        let Some(known) = self.subjects.get_mut(&subject.life.node) else { return Evaluation::Fine };
        let Some((since, mut tally, heard_until)) =
            known.count(now, subject, observers, local_contact, grace, counts)
        else {
            return Evaluation::Fine;
        };
        // A member that has just refuted an accusation was alive a moment ago, so it always gets a grace
        // period.
        tally.at_once &= known.refuted_at.is_none_or(|at| now >= at + self.refutation_exemption);
        let rule = tally.rule(now.since(since), grace);
        if let Some(rule) = rule.filter(|rule| self.is_credible(me, subject, *rule, &tally)) {
            return Evaluation::Down(rule, tally);
        }
        let known = self.subjects.get_mut(&subject.life.node).expect("the entry was looked up above");
        // Record the suspicion only once per accusation.
        if tally.is_suspect() && !known.suspected {
            known.suspected = true;
            known.note(now, What::Suspected(Box::new(tally)));
        }
        // The verdict cannot change until the last `Ok` expires. Without an `Ok`, it can change when the next
        // rule's grace period ends.
        let next_rule = [since + grace, since + grace * 2].into_iter().find(|at| *at > now);
        Evaluation::Accused(heard_until.or(next_rule).unwrap_or(now + grace))
    }

    /// Returns whether the accusers are credible enough to remove the member.
    ///
    /// An observer with a bad network reports every member that it monitors as lost, and the nodes that could
    /// vouch for those members may never see the reports. A recently suspected observer therefore cannot
    /// remove a member on its own, except from its own view.
    fn is_credible(&self, me: NodeId, subject: &Claim, rule: Rule, tally: &Tally) -> bool {
        let against = || tally.lost.iter().chain(&tally.undialable);
        // A majority is always credible, and so are enough accusers to make the member suspected.
        rule == Rule::MostLost
            || against().count() >= Thresholds::of(tally.observers).low
            || against().any(|node| *node == me || !self.was_unstable(*node, subject))
    }

    /// Returns whether an observer was itself suspected shortly before its report about `subject`.
    fn was_unstable(&self, observer: NodeId, subject: &Claim) -> bool {
        let unstable_at = self.subjects.get(&observer).and_then(|known| known.unstable_at);
        let reported_at = self.observation(observer, subject).map(|(_, at)| at);
        reported_at
            .zip(unstable_at)
            .is_some_and(|(report, unstable)| report < unstable + self.grace * UNSTABLE_GRACE_PERIODS)
    }

    /// Returns the time at which this node should refute the accusations against it, or `None` if it need
    /// not. `me` is this node's membership record.
    ///
    /// This node refutes if enough observers have lost contact with it and too few vouch for it within half a
    /// grace period. If another node has already removed it, it refutes immediately, since only a refutation
    /// brings it back into that node's view.
    pub fn refutes_at(
        &mut self,
        now: Instant,
        me: &Claim,
        observers: &[NodeId],
        counts: impl Fn(Life) -> bool,
    ) -> Option<Instant> {
        if self.removal_report(me).is_some() {
            return Some(now);
        }
        let known = self.subjects.get_mut(&me.life.node)?;
        let (since, tally, _) =
            known.count(now, me, Observers::independent(observers), None, self.grace, counts)?;
        let low = Thresholds::of(tally.observers).low;
        (tally.is_suspect() && tally.ok.len() < low).then(|| since + self.grace / 2)
    }

    /// Returns whether this node should report `Ok` for `subject`. `heard` is the time of the last frame from
    /// `subject`.
    ///
    /// An observer reports `Ok` every `interval` grace periods while the member is accused. Any other node
    /// does so only if there is still no recent `Ok` one grace period after the accusation.
    pub fn should_report_ok(
        &self,
        now: Instant,
        subject: &Claim,
        me: NodeId,
        observes: impl FnOnce() -> bool,
        (heard, interval): (Instant, u32),
    ) -> bool {
        let known = self.subjects.get(&subject.life.node);
        let accused_since = known.and_then(|known| known.accused_since);
        // A frame from before the accusation does not contradict it.
        let Some(since) = accused_since.filter(|since| heard >= *since) else { return false };
        let is_recent = |(sight, at): (Sight, Instant)| {
            sight == Sight::Ok && at >= since && now < at + self.grace * interval
        };
        let others = || self.valid_reports(subject).any(|latest| is_recent((latest.report.sight, latest.at)));
        !self.observation(me, subject).is_some_and(is_recent)
            && (observes() || (now >= since + self.grace && !others()))
    }
}
