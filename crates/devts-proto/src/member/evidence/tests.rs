//! Tests each failure detection rule: what removes a member, what keeps it in the view, and what voids a
//! report.

use super::subject::MAX_OBSERVERS;
use super::*;
use crate::member::Thresholds;
use alloc::string::String;
use bytes::Bytes;

const GRACE: Duration = Duration::from_secs(1);

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn life(number: u64) -> Life {
    Life { node: node(number), boot: 1 }
}

fn subject(incarnation: u32) -> Claim {
    Claim {
        life: life(100),
        incarnation,
        revision: 0,
        left: false,
        ready: true,
        address: "127.0.0.1:1".parse().expect("an address"),
        kind: String::new(),
        info: Bytes::new(),
    }
}

fn at(millis: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(millis))
}

/// The evidence at node 1 about member 100, which is observed by nodes 1 to `observers`.
struct Case {
    evidence: Evidence,
    observers: Vec<NodeId>,
    number: u64,
    /// The member's incarnation number.
    incarnation: u32,
}

impl Case {
    fn new(observers: u64) -> Case {
        let evidence = Evidence::new(GRACE, GRACE * 2);
        Case { evidence, observers: (1..=observers).map(node).collect(), number: 0, incarnation: 0 }
    }

    /// Records the same observation from each of `observers`.
    fn report(&mut self, now: Instant, observers: impl IntoIterator<Item = u64>, sight: Sight) {
        for observer in observers {
            self.number += 1;
            let observer = life(observer);
            let subject = life(100);
            let incarnation = self.incarnation;
            let report = Report { observer, number: self.number, subject, incarnation, sight };
            assert_ne!(self.evidence.record(now, report), Novelty::Old);
        }
    }

    fn evaluate(&mut self, now: Instant, heard: Option<Instant>) -> Evaluation {
        self.evidence.evaluate(now, &subject(self.incarnation), &self.observers, (node(1), heard), |_| true)
    }

    /// Returns the rule that removes the member at `now`, if any.
    fn removed_by(&mut self, now: Instant, heard: Option<Instant>) -> Option<Rule> {
        match self.evaluate(now, heard) {
            Evaluation::Down(rule, _) => Some(rule),
            _ => None,
        }
    }

    fn refutes_at(&mut self, now: Instant, counts: impl Fn(Life) -> bool) -> Option<Instant> {
        self.evidence.refutes_at(now, &subject(self.incarnation), &self.observers, counts)
    }
}

#[test]
fn thresholds_are_a_majority_and_a_quarter() {
    let table = [(1, 1, 1), (2, 2, 1), (3, 2, 1), (4, 3, 1), (5, 3, 1), (6, 4, 1), (7, 4, 1), (8, 5, 2)];
    for (observers, high, low) in table {
        assert_eq!(Thresholds::of(observers), Thresholds { high, low });
    }
}

#[test]
fn member_lost_by_all_observers_is_removed_immediately() {
    for observers in 1..=8 {
        let mut case = Case::new(observers);
        case.report(at(0), 1..observers, Sight::Lost);
        assert_eq!(case.removed_by(at(0), None), None, "with {observers} observers");
        case.report(at(1), [observers], Sight::Lost);
        assert_eq!(case.removed_by(at(1), None), Some(Rule::MostLost), "with {observers} observers");
    }
}

#[test]
fn staggered_link_failures_do_not_cause_immediate_removal() {
    let mut case = Case::new(3);
    case.report(at(0), [2], Sight::Lost);
    case.evaluate(at(0), Some(at(0)));
    // Node 2 may have reconnected, and gets a grace period to report that.
    case.report(at(8000), [1, 3], Sight::Lost);
    assert_eq!(case.removed_by(at(8000), Some(at(6000))), None);
    case.report(at(8010), [2], Sight::Ok);
    assert_eq!(case.removed_by(at(10_000), None), None);
}

#[test]
fn majority_of_observers_removes_a_member_after_one_grace_period() {
    let mut case = Case::new(8);
    case.report(at(0), 1..=5, Sight::Lost);
    assert_eq!(case.evaluate(at(0), None), Evaluation::Accused(at(1000)));
    assert_eq!(
        case.evaluate(at(0), Some(at(0))),
        Evaluation::Accused(at(3000)),
        "a frame received locally extends the deadline"
    );
    assert_eq!(case.removed_by(at(999), None), None);
    assert_eq!(case.removed_by(at(1000), None), Some(Rule::MostLost));
}

#[test]
fn single_ok_report_prevents_removal() {
    let mut case = Case::new(8);
    case.report(at(0), 1..=7, Sight::Lost);
    case.evaluate(at(0), None);
    for second in 0..60 {
        case.report(at(second * 1000 + 500), [8], Sight::Ok);
        assert_eq!(case.removed_by(at(second * 1000 + 1000), None), None);
    }
    // The last `Ok` arrived at 59.5 s and is valid for three grace periods.
    assert_eq!(case.removed_by(at(62_499), None), None);
    assert_eq!(case.removed_by(at(62_500), None), Some(Rule::MostLost));
}

#[test]
fn ok_report_from_one_of_two_observers_prevents_removal_until_it_expires() {
    let mut case = Case::new(2);
    case.report(at(0), [1], Sight::Lost);
    case.evaluate(at(0), None);
    case.report(at(400), [2], Sight::Ok);
    assert_eq!(case.removed_by(at(2000), None), None);
    assert_eq!(case.removed_by(at(3400), None), Some(Rule::NobodyHears), "the Ok report has expired");
}

#[test]
fn uncontradicted_accusation_removes_a_member_after_two_grace_periods() {
    let mut case = Case::new(8);
    case.report(at(0), [1], Sight::Lost);
    case.evaluate(at(0), None);
    assert_eq!(case.removed_by(at(1999), None), None);
    assert_eq!(case.removed_by(at(2000), None), Some(Rule::NobodyHears));
}

#[test]
fn recently_suspected_observer_cannot_remove_a_member_alone() {
    let suspicions: [fn(&mut Case); 2] = [
        |case| case.evidence.note(at(0), node(2), What::Refuted(1)),
        |case| case.evidence.readmitted(at(0), node(2)),
    ];
    for suspect in suspicions {
        let mut case = Case::new(8);
        suspect(&mut case);
        case.report(at(59_999), [2], Sight::Lost);
        case.evaluate(at(59_999), None);
        assert_eq!(
            case.removed_by(at(3_600_000), None),
            None,
            "the report does not become credible with time"
        );
        case.report(at(3_600_000), [3], Sight::Lost);
        assert_eq!(
            case.removed_by(at(3_600_000), None),
            Some(Rule::NobodyHears),
            "a second accuser makes it credible"
        );
        let mut case = Case::new(8);
        suspect(&mut case);
        case.report(at(60_000), [2], Sight::Lost);
        case.evaluate(at(60_000), None);
        assert_eq!(
            case.removed_by(at(62_000), None),
            Some(Rule::NobodyHears),
            "the observer is credible again after 60 grace periods"
        );
    }
    let mut case = Case::new(8);
    case.evidence.note(at(0), node(1), What::Refuted(1));
    case.report(at(0), [1], Sight::Lost);
    case.evaluate(at(0), None);
    assert_eq!(case.removed_by(at(2000), None), Some(Rule::NobodyHears), "node 1 trusts itself");
}

#[test]
fn reports_count_while_their_sender_is_an_observer() {
    let mut case = Case::new(8);
    case.report(at(0), [11], Sight::Lost);
    assert_eq!(case.evaluate(at(0), None), Evaluation::Fine);
    assert_eq!(case.evidence.accused().collect::<Vec<_>>(), [node(100)]);
    case.observers[0] = node(11);
    assert!(matches!(case.evaluate(at(100), None), Evaluation::Accused(_)));
    case.report(at(200), [11], Sight::Ok);
    assert_eq!(case.evidence.accused().count(), 0);
}

#[test]
fn locally_received_frames_count_like_an_ok_report() {
    let mut case = Case::new(8);
    case.report(at(0), [2], Sight::Lost);
    case.evaluate(at(0), None);
    assert_eq!(case.removed_by(at(2000), Some(at(1500))), None);
    let mut case = Case::new(8);
    case.report(at(100), [2], Sight::Lost);
    case.evaluate(at(100), Some(at(50)));
    assert_eq!(
        case.removed_by(at(2100), Some(at(50))),
        Some(Rule::NobodyHears),
        "a frame from before the accusation does not count"
    );
}

#[test]
fn undialable_member_stays_while_one_observer_reaches_it() {
    let mut case = Case::new(8);
    case.report(at(0), 1..=7, Sight::Undialable);
    case.evaluate(at(0), None);
    case.report(at(100), [8], Sight::Ok);
    assert_eq!(case.removed_by(at(2000), None), None);
    case.report(at(2500), [8], Sight::Undialable);
    assert_eq!(case.removed_by(at(2500), None), Some(Rule::NobodyHears));
}

#[test]
fn non_observers_can_vouch_for_a_member_but_not_accuse_it() {
    let mut case = Case::new(8);
    case.report(at(0), 11..=30, Sight::Lost);
    case.evaluate(at(0), None);
    case.report(at(100), [31], Sight::Ok);
    assert_eq!(case.removed_by(at(2000), None), None);
    case.report(at(2100), 1..=7, Sight::Lost);
    assert_eq!(case.removed_by(at(2200), None), None);
}

#[test]
fn a_refutation_voids_earlier_reports() {
    let mut case = Case::new(4);
    case.report(at(0), 1..=3, Sight::Lost);
    case.incarnation = 1;
    assert_eq!(case.evaluate(at(1500), None), Evaluation::Fine);
    let late =
        Report { observer: life(2), number: 1, subject: life(100), incarnation: 0, sight: Sight::Lost };
    assert_eq!(case.evidence.record(at(1600), late), Novelty::Old);
    case.report(at(4000), 1..=4, Sight::Lost);
    assert_eq!(case.removed_by(at(4000), None), Some(Rule::MostLost));
}

#[test]
fn readmission_voids_earlier_accusations() {
    let mut case = Case::new(3);
    case.report(at(0), 1..=3, Sight::Lost);
    assert_eq!(case.removed_by(at(0), None), Some(Rule::MostLost));
    assert_eq!(
        case.evidence.standing(at(9), |_| true).len(),
        3,
        "the reports are kept for peers that still list the member"
    );
    case.evidence.readmitted(at(9), node(100));
    assert_eq!(case.evaluate(at(10), None), Evaluation::Fine);
    assert_eq!(case.evidence.observation(node(1), &subject(0)), None, "a new loss needs a new report");
    assert_eq!(case.evidence.standing(at(9), |_| true), []);
}

#[test]
fn ok_reports_survive_readmission() {
    let mut case = Case::new(8);
    case.report(at(0), 2..=4, Sight::Ok);
    case.evidence.readmitted(at(100), node(100));
    // Old reports, delivered late by anti-entropy.
    case.report(at(110), 5..=8, Sight::Undialable);
    assert!(
        case.evidence.is_reachable(&subject(0), |_| true),
        "the member is reachable, so nodes 5 to 8 get substitutes"
    );
}

#[test]
fn reports_of_removed_observers_do_not_count() {
    let mut case = Case::new(4);
    case.report(at(0), 1..=4, Sight::Lost);
    let in_view = |life: Life| life.node != node(2);
    let evaluation = case.evidence.evaluate(at(0), &subject(0), &case.observers, (node(1), None), in_view);
    assert!(matches!(evaluation, Evaluation::Accused(_)), "only three of four reports count");
}

#[test]
fn false_accusations_cannot_remove_a_reachable_member() {
    let mut case = Case::new(8);
    for second in 0..100 {
        case.report(at(second * 1000), 1..=4, Sight::Lost);
        case.report(at(second * 1000 + 300), 5..=8, Sight::Ok);
        assert_eq!(case.removed_by(at(second * 1000 + 900), None), None);
    }
}

#[test]
fn the_evidence_about_one_member_is_bounded() {
    let mut case = Case::new(8);
    case.report(at(0), 1000..5000, Sight::Lost);
    assert_eq!(case.evidence.standing(at(9), |_| true).len(), MAX_OBSERVERS);
    for _ in 0..1000 {
        case.report(at(1), [1], Sight::Lost);
        case.report(at(1), [1], Sight::Ok);
    }
    assert_eq!(case.evidence.facts(node(100)).count(), FACTS);
}

#[test]
fn local_suspension_extends_the_grace_periods() {
    let mut case = Case::new(8);
    case.report(at(0), [1], Sight::Lost);
    case.evaluate(at(0), None);
    case.evidence.forgive_suspension(Duration::from_secs(20));
    assert_eq!(case.removed_by(at(21_000), None), None);
    assert_eq!(case.removed_by(at(22_000), None), Some(Rule::NobodyHears));
}

#[test]
fn suspected_node_refutes_unless_enough_observers_report_ok() {
    let mut case = Case::new(8);
    case.report(at(0), [1], Sight::Lost);
    assert_eq!(case.refutes_at(at(0), |_| true), None, "one broken link is noise");
    case.report(at(100), [2], Sight::Lost);
    assert_eq!(case.refutes_at(at(100), |_| true), Some(at(500)));
    case.report(at(300), [3, 4], Sight::Ok);
    assert_eq!(case.refutes_at(at(500), |_| true), None);
}

#[test]
fn a_removal_is_refuted_at_once() {
    let mut case = Case::new(8);
    let others = |life: Life| life.node != node(1);
    case.report(at(0), 2..=8, Sight::Ok);
    case.report(at(100), [1], Sight::Lost);
    assert_eq!(case.refutes_at(at(100), others), None);
    case.report(at(200), [1], Sight::Out);
    assert_eq!(
        case.refutes_at(at(200), others),
        Some(at(200)),
        "a removal is refuted even if other members vouch"
    );
    case.incarnation = 1;
    assert_eq!(case.refutes_at(at(200), others), None, "the refutation voids the removal report");
}

/// Reports can be evaluated some time after they arrive. The accusation starts at the first evaluation, so
/// the `Ok` reports here are older than the accusation.
#[test]
fn ok_report_arriving_together_with_the_accusation_counts() {
    let mut case = Case::new(8);
    case.report(at(0), 1..=5, Sight::Lost);
    case.report(at(0), 6..=8, Sight::Ok);
    assert_eq!(case.removed_by(at(60), None), None);
    assert_eq!(case.removed_by(at(1200), None), None, "three observers hear it");
}
