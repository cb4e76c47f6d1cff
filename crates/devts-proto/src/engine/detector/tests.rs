//! Unit tests of the failure detector, without the rest of the engine.

use super::*;
use crate::engine::env::linked::{life, link};
use crate::id::Life;

fn lost(observer: u64, subject: Life, number: u64) -> Report {
    Report { observer: life(observer), number, subject, incarnation: 0, sight: Sight::Lost }
}

fn start() -> (Env, Detector) {
    let env = Env::linked_to(3, Config::default());
    let detector = Detector::new(env.now, &env.config);
    (env, detector)
}

#[test]
fn a_silent_member_is_reported_to_all_others() {
    let (mut env, mut detector) = start();
    env.advance(env.config.silent_after, &[2, 3]);
    detector.report_changes(&mut env);
    let reports = env.take_sent(2);
    let Some(Frame::Reports(reports)) = reports.last() else { panic!("{reports:?}") };
    assert_eq!(reports[..], [lost(1, life(4), 1)]);
}

#[test]
fn accused_member_is_kept_while_its_frames_arrive_locally() {
    let (mut env, mut detector) = start();
    let accused = life(4).node;
    let reports = [lost(2, life(4), 1), lost(3, life(4), 1)];
    assert_eq!(detector.on_reports(&mut env, link(2), &reports), [accused]);
    assert_eq!(detector.evaluate_member(&mut env, accused), None);
    env.advance(env.config.grace * 2, &[4]);
    assert_eq!(detector.evaluate_member(&mut env, accused), None);
    env.advance(env.config.grace * 3, &[]);
    let verdict = detector.evaluate_member(&mut env, accused);
    assert_eq!(
        verdict.map(|(rule, _)| rule),
        Some(Rule::MostLost),
        "removed once its last frame has expired"
    );
}

#[test]
fn suspected_node_raises_its_incarnation_number() {
    let (mut env, mut detector) = start();
    let me = life(1);
    detector.on_reports(&mut env, link(2), &[lost(2, me, 1)]);
    detector.evaluate_member(&mut env, me.node);
    assert_eq!(env.members.me().incarnation, 0, "other members get half a grace period to vouch for it");
    env.advance(env.config.grace / 2, &[]);
    detector.evaluate_member(&mut env, me.node);
    assert_eq!(env.members.me().incarnation, 1);
    let claim = env.members.me().clone();
    assert_eq!(env.take_sent(3).last(), Some(&Frame::Members(alloc::vec![claim])));
}
