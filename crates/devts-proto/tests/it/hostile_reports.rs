//! Tests an engine against false and outdated failure reports. The engine must not remove a member that it
//! still hears from, must bound its responses, and must correct the outdated reports of honest peers.

use crate::local_node::{LocalNode, address, claim, encoded, life, report};
use devts_proto::claim::{Report, Sight};
use devts_proto::engine::{Output, Target};
use devts_proto::member::rings::Rings;
use devts_proto::wire::Frame;
use devts_proto::{Config, LinkId, NodeId};
use std::time::Duration;

const HONEST: u64 = 2;
const LIAR: u64 = 3;

fn receive_reports(local: &mut LocalNode, link: LinkId, reports: impl IntoIterator<Item = Report>) {
    local.receive_frame(link, &Frame::Reports(reports.into_iter().collect()));
}

/// Returns a node in a cluster of nine, with its links to an honest peer and a lying peer. The other six
/// members were announced by the lying peer.
fn cluster() -> (LocalNode, LinkId, LinkId) {
    let mut local = LocalNode::new();
    let honest = local.connect(HONEST);
    let liar = local.connect(LIAR);
    local.receive_frame(liar, &Frame::Members((4..10).map(claim).collect()));
    assert_eq!(local.engine.view().count(), 9);
    (local, honest, liar)
}

/// Advances the clock by half a second and delivers a heartbeat on the given link.
fn advance_500ms(local: &mut LocalNode, link: LinkId) {
    local.now = local.now + Duration::from_millis(500);
    local.receive_frame(link, &Frame::Heartbeat);
    local.engine.handle_timeout(local.now);
    local.drain();
}

#[test]
fn false_reports_do_not_remove_member_that_sends_heartbeats() {
    let (mut local, honest, liar) = cluster();
    for round in 0..120 {
        let sight = [Sight::Lost, Sight::Out, Sight::Undialable][round % 3];
        let number = u64::MAX - 1000 + round as u64;
        receive_reports(&mut local, liar, (3..10).map(|observer| report(observer, number, HONEST, 0, sight)));
        advance_500ms(&mut local, honest);
        local.receive_frame(liar, &Frame::Heartbeat);
        assert!(local.has_member(HONEST), "after round {round}");
    }
    assert!(!local.is_closed(honest) && !local.is_closed(liar));
}

#[test]
fn reports_about_future_incarnation_are_ignored() {
    let (mut local, honest, liar) = cluster();
    receive_reports(
        &mut local,
        liar,
        (3..10).map(|observer| report(observer, 1, HONEST, u32::MAX, Sight::Lost)),
    );
    receive_reports(&mut local, liar, (3..10).map(|observer| report(observer, 1, 1, u32::MAX, Sight::Out)));
    (0..20).for_each(|_| advance_500ms(&mut local, honest));
    assert_eq!(local.engine.counters().suspected, 0);
    assert_eq!(local.engine.me().incarnation, 0, "only reports on the current incarnation are refuted");
}

/// A peer keeps reporting that it has removed this node.
#[test]
fn refutations_are_limited_to_one_per_grace_period() {
    let (mut local, honest, liar) = cluster();
    for round in 0..40u32 {
        for number in 0..50 {
            let number = u64::from(round) * 50 + number + 1;
            let incarnation = local.engine.me().incarnation;
            receive_reports(&mut local, liar, [report(LIAR, number, 1, incarnation, Sight::Out)]);
        }
        advance_500ms(&mut local, honest);
    }
    let refutations = local.engine.me().incarnation;
    assert!((1..=21).contains(&refutations), "{refutations} in 20 s");
}

#[test]
fn reports_from_or_about_unknown_nodes_are_ignored() {
    let (mut local, honest, liar) = cluster();
    for first in (0..100_000).step_by(64) {
        let made_up = (first..first + 64).map(|node| {
            let (observer, subject) = if node % 2 == 0 { (node + 1000, HONEST) } else { (LIAR, node + 1000) };
            report(observer, 1, subject, 0, Sight::Lost)
        });
        receive_reports(&mut local, liar, made_up);
    }
    assert_eq!(local.engine.counters().reports_heard, 0);
    assert_eq!(local.engine.facts(NodeId::new(1001).expect("not zero")).count(), 0);
    advance_500ms(&mut local, honest);
    assert!(
        local.sent(honest).iter().all(|frame| !matches!(frame, Frame::Reports(_))),
        "reports about unknown nodes must not be forwarded"
    );
}

/// A node reports a member as lost without being one of its observers. It becomes an observer when another
/// member leaves, but does not repeat its report.
#[test]
fn an_earlier_report_counts_once_its_sender_becomes_an_observer() {
    let rings = |without: u64| {
        let mut rings = Rings::default();
        (1..=30).filter(|node| *node != without).for_each(|node| rings.insert(life(node).node));
        rings
    };
    let observe = |rings: &Rings, subject: u64| rings.observers(life(subject).node, |_| false);
    let before = rings(0);
    let me = life(1).node;
    let (gone, subject, observer) = (2..=30)
        .flat_map(|gone| (2..=30).filter(move |subject| *subject != gone).map(move |subject| (gone, subject)))
        .find_map(|(gone, subject)| {
            let first = observe(&before, subject);
            let then = observe(&rings(gone), subject);
            let new = then.iter().find(|node| !first.contains(node)).filter(|_| !then.contains(&me))?;
            (!first.contains(&me) && !observe(&before, new.get()).contains(&me)).then_some((
                gone,
                subject,
                new.get(),
            ))
        })
        .expect("there is such a member");
    let mut local = LocalNode::new();
    let link = local.connect(gone);
    local.receive_frame(link, &Frame::Members((2..=30).filter(|node| *node != gone).map(claim).collect()));
    receive_reports(&mut local, link, [report(observer, 1, subject, 0, Sight::Lost)]);
    advance_500ms(&mut local, link);
    assert_eq!(local.engine.view().count(), 30);
    local.receive_frame(link, &Frame::Leave);
    for _ in 0..300 {
        local.advance(Duration::from_millis(20));
    }
    assert!(!local.has_member(subject) && local.has_member(observer));
}

/// Other members may still hear from the member, even though their reports have not arrived.
#[test]
fn a_member_reported_undialable_is_dialled_before_it_is_removed() {
    let mut rings = Rings::default();
    (1..=30).for_each(|node| rings.insert(life(node).node));
    let me = life(1).node;
    let three = |subject: NodeId| rings.observers(subject, |_| false)[..3].to_vec();
    // Pick a member that this node does not observe, even as a substitute, and that does not observe this
    // node.
    let is_far = |node: &NodeId| {
        !rings.observers(*node, |other| three(*node).contains(&other)).contains(&me)
            && !rings.observers(me, |_| false).contains(node)
    };
    let subject = (3..=30).map(|node| life(node).node).find(is_far).expect("there are thirty members").get();
    let mut config = Config::default();
    config.full_mesh = 9;
    let mut local = LocalNode::with(config);
    let links: Vec<LinkId> =
        (2..=30).filter(|node| *node != subject).map(|node| local.connect(node)).collect();
    local.receive_frame(links[0], &Frame::Members(vec![claim(subject)]));
    local.outputs.clear();
    let never = |node: NodeId| report(node.get(), 1, subject, 0, Sight::Undialable);
    let reports: Vec<Report> = three(life(subject).node).into_iter().map(never).collect();
    receive_reports(&mut local, links[0], reports[..2].iter().copied());
    let there = Target::Address(address(subject as u16));
    let is_dial = |output: &Output| matches!(output, Output::Dial { to, .. } if *to == there);
    let mut waited = 0;
    while local.has_member(subject) {
        assert!(
            local.now.since(devts_proto::Instant::ZERO) < Duration::from_secs(20),
            "the member must be removed within 20 s"
        );
        if local.outputs.iter().any(is_dial) {
            waited += 1;
            receive_reports(&mut local, links[0], [reports[2]]); // a third report must not shorten the wait
        }
        advance_500ms(&mut local, links[0]);
        links.iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
    }
    assert!(waited >= 2, "the member gets one second to accept the dial");
}

/// A small digest triggers a large response. A peer that keeps sending digests without reading must not make
/// this node buffer all the responses.
#[test]
fn responses_to_digest_flood_are_bounded() {
    let (mut local, _, liar) = cluster();
    for first in (10..1000).step_by(64) {
        local.receive_frame(liar, &Frame::Members((first..first + 64).map(claim).collect()));
    }
    local.sent(liar);
    for view in 0..10_000 {
        local.receive_frame(liar, &Frame::Digest { view, told: false });
    }
    assert_eq!(local.engine.counters().digests_differed, 10_000);
    let bytes: usize = local.sent(liar).iter().map(|frame| encoded(frame).len()).sum();
    assert!((60_000..200_000).contains(&bytes), "{bytes}");
    local.receive_frame(liar, &Frame::Digest { view: 1, told: false });
    assert!(!local.sent(liar).is_empty(), "a peer that reads is answered again");
}

/// If every mismatched digest were answered with another digest, two nodes whose views never converge would
/// exchange digests forever.
#[test]
fn mismatched_digest_is_answered_only_once() {
    let (mut local, _, liar) = cluster();
    local.sent(liar);
    local.receive_frame(liar, &Frame::Digest { view: 17, told: false });
    let digests = |sent: &[Frame]| sent.iter().filter(|frame| matches!(frame, Frame::Digest { .. })).count();
    assert_eq!(digests(&local.sent(liar)), 1);
    local.receive_frame(liar, &Frame::Digest { view: 17, told: true });
    assert_eq!(digests(&local.sent(liar)), 0);
}

/// While a peer is stalled, only each observer's latest report is kept for it. Older reports are not
/// buffered.
#[test]
fn stalled_peer_receives_only_latest_reports() {
    let (mut local, honest, liar) = cluster();
    for first in (10..202).step_by(64) {
        local.receive_frame(liar, &Frame::Members((first..first + 64).map(claim).collect()));
    }
    local.engine.handle_timeout(local.now);
    local.sent(honest);
    for number in 1..=201 {
        let sight = if number % 2 == 0 { Sight::Lost } else { Sight::Ok };
        receive_reports(&mut local, liar, (10..74).map(|observer| report(observer, number, 4, 0, sight)));
    }
    let sent = local.sent(honest);
    let bytes: usize = sent.iter().map(|frame| encoded(frame).len()).sum();
    assert!((16_000..30_000).contains(&bytes), "{bytes}");
    let last = sent.iter().rev().find_map(|frame| match frame {
        Frame::Reports(reports) => Some(reports),
        _ => None,
    });
    assert_eq!(last.map(|reports| reports.iter().filter(|report| report.number == 201).count()), Some(64));
    receive_reports(&mut local, liar, [report(10, 202, 4, 0, Sight::Lost)]);
    advance_500ms(&mut local, liar);
    assert!(local.sent(honest).iter().any(|frame| matches!(frame, Frame::Reports(_))), "new reports follow");
}

/// An observer reports a member as lost, and then as alive. A neighbour that missed the second report keeps
/// forwarding the first.
#[test]
fn stale_report_is_corrected_with_latest_report() {
    let (mut local, honest, other) = cluster();
    receive_reports(&mut local, honest, [report(5, 1, 4, 0, Sight::Lost)]);
    receive_reports(&mut local, honest, [report(5, 2, 4, 0, Sight::Ok)]);
    let is_corrected = |local: &mut LocalNode| {
        receive_reports(local, other, [report(5, 1, 4, 0, Sight::Lost)]);
        let sent = local.sent(other);
        sent.iter()
            .any(|frame| matches!(frame, Frame::Reports(reports) if reports.iter().any(|r| r.number == 2)))
    };
    local.sent(other);
    assert!(!is_corrected(&mut local), "the newest report may be in flight");
    (0..3).for_each(|_| advance_500ms(&mut local, honest));
    local.sent(other);
    assert!(is_corrected(&mut local));
    receive_reports(&mut local, other, [report(5, 2, 4, 0, Sight::Ok)]);
    assert!(
        local.sent(other).iter().all(|frame| !matches!(frame, Frame::Reports(_))),
        "a current report must not trigger a response"
    );
}

/// A small, outdated membership claim about a departed member triggers a large response.
#[test]
fn responses_to_stale_claims_of_departed_members_are_bounded() {
    let (mut local, _, liar) = cluster();
    let claim_of = |node: u64, info: usize, left: bool, revision: u32| {
        let info = vec![7; info].into();
        let claim = claim(node);
        devts_proto::claim::Claim { info, left, revision, ..claim }
    };
    for node in 10..50 {
        local.receive_frame(liar, &Frame::Members(vec![claim_of(node, 4096, false, 1)]));
        local.receive_frame(liar, &Frame::Members(vec![claim_of(node, 4096, true, 2)]));
    }
    local.sent(liar);
    for _ in 0..200 {
        local
            .receive_frame(liar, &Frame::Members((10..50).map(|node| claim_of(node, 0, false, 0)).collect()));
    }
    let sent: usize = local.sent(liar).iter().map(|frame| encoded(frame).len()).sum();
    assert!((60_000..2_000_000).contains(&sent), "{sent} bytes");
}

/// A peer sends back an old report of this node. This node must respond with its newer report, because it may
/// be the only node that has both, and anti-entropy does not exchange reports when the views are equal.
#[test]
fn node_corrects_outdated_copy_of_its_own_report() {
    let (mut local, honest, other) = cluster();
    let own_report = |local: &mut LocalNode, sight: Sight| {
        let sent = local.sent(other).into_iter().filter_map(|frame| match frame {
            Frame::Reports(reports) => Some(reports),
            _ => None,
        });
        let mut local_reports = sent.flatten().filter(|r| r.observer == life(1) && r.subject == life(HONEST));
        local_reports.find(|report| report.sight == sight)
    };
    let mut silent = (0..20).filter_map(|_| {
        advance_500ms(&mut local, other); // the honest peer is silent
        own_report(&mut local, Sight::Lost)
    });
    let lost = silent.next().expect("the silent peer is reported within 10 s");
    (0..8).for_each(|_| advance_500ms(&mut local, honest));
    local.sent(other);
    receive_reports(&mut local, other, [lost]);
    assert!(own_report(&mut local, Sight::Ok).is_some());
}
