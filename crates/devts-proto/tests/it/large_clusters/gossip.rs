//! Tests gossip in large clusters: which membership claims and reports a node forwards, how often, and how it
//! corrects outdated neighbours.

use crate::local_node::{LocalNode, claim, handshake_frames, hello, life, report};
use bytes::Bytes;
use devts_proto::LinkId;
use devts_proto::claim::{Claim, Report, Sight};
use devts_proto::wire::{Frame, Hello};
use std::time::Duration;

/// Returns a node in a cluster of 200, with the links to its two neighbours.
fn node_in_a_large_cluster() -> (LocalNode, LinkId, LinkId) {
    let mut local = LocalNode::new();
    let source = local.connect(2);
    let neighbour = local.connect(3);
    for first in (4..201).step_by(64) {
        local.receive_frame(source, &Frame::Members((first..201.min(first + 64)).map(claim).collect()));
    }
    (0..2).for_each(|_| run(&mut local, 100));
    local.sent(neighbour);
    (local, source, neighbour)
}

/// Advances the clock in small steps. After a large step, the node would assume that it had been suspended.
fn run(local: &mut LocalNode, milliseconds: u64) {
    for _ in 0..milliseconds / 2 {
        local.advance(Duration::from_millis(2));
    }
}

/// Accepts a link from a node that is already a member.
fn connect_member(local: &mut LocalNode, node: u64) -> LinkId {
    let link = local.accept();
    let [_, claim, resume] = handshake_frames(node);
    let hello = Frame::Hello(Hello { joining: false, ..hello(node) }.into());
    [hello, claim, resume].iter().for_each(|frame| local.receive_frame(link, frame));
    link
}

/// Delivers reports about node 4 from the given observers.
fn receive_reports(
    local: &mut LocalNode,
    link: LinkId,
    observers: impl IntoIterator<Item = u64>,
    sight: Sight,
) {
    let reports = observers.into_iter().map(|observer| report(observer, 1, 4, 0, sight));
    local.receive_frame(link, &Frame::Reports(reports.collect()));
}

/// Returns, for each frame sent on `link`, the number of forwarded reports about node 4.
fn forwarded_reports(local: &mut LocalNode, link: LinkId) -> Vec<usize> {
    let forwarded = |report: &&Report| report.subject == life(4) && report.observer != life(1);
    let count = |frame: Frame| match frame {
        Frame::Reports(reports) => Some(reports.iter().filter(forwarded).count()).filter(|count| *count > 0),
        _ => None,
    };
    local.sent(link).into_iter().filter_map(count).collect()
}

#[test]
fn first_report_is_forwarded_immediately_and_later_reports_are_batched() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    receive_reports(&mut local, source, [10], Sight::Lost);
    assert_eq!(forwarded_reports(&mut local, neighbour), [1]);
    for observer in 11..19 {
        run(&mut local, 2);
        receive_reports(&mut local, source, [observer], Sight::Lost);
    }
    assert_eq!(forwarded_reports(&mut local, neighbour), []);
    run(&mut local, 10);
    assert_eq!(forwarded_reports(&mut local, neighbour), [8]);
    assert_eq!(forwarded_reports(&mut local, source), [], "reports do not return to their sender");
    run(&mut local, 1000);
    assert_eq!(forwarded_reports(&mut local, neighbour), []);
}

#[test]
fn removal_reports_about_same_member_are_deduplicated() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    receive_reports(&mut local, source, 10..20, Sight::Out);
    assert_eq!(forwarded_reports(&mut local, neighbour), [1]);
    run(&mut local, 500);
    receive_reports(&mut local, source, 20..30, Sight::Out);
    run(&mut local, 100);
    assert_eq!(forwarded_reports(&mut local, neighbour), []);
    run(&mut local, 1500);
    receive_reports(&mut local, source, 30..40, Sight::Out);
    assert_eq!(
        forwarded_reports(&mut local, neighbour),
        [1],
        "forwarded again, since the member has not refuted"
    );
}

#[test]
fn views_are_compared_with_one_new_neighbour_at_a_time() {
    let (mut local, _, _) = node_in_a_large_cluster();
    let links: Vec<LinkId> = (10..30).map(|node| connect_member(&mut local, node)).collect();
    let compared = |local: &mut LocalNode| {
        let sent = links.iter().flat_map(|link| local.sent(*link));
        sent.filter(|frame| matches!(frame, Frame::Digest { .. })).count()
    };
    let mut all = compared(&mut local);
    for _ in 0..200 {
        run(&mut local, 10);
        let now = compared(&mut local);
        assert!(now <= 1);
        all += now;
    }
    assert_eq!(all, 20);
}

/// A peer that missed the reports about a dead member must be sent them, or it would keep that member in its
/// view forever.
#[test]
fn peer_listing_removed_member_receives_failure_reports() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    receive_reports(&mut local, source, 10..201, Sight::Lost);
    run(&mut local, 5000);
    assert!(!local.has_member(4));
    local.sent(neighbour);
    let list = |local: &mut LocalNode| local.receive_frame(neighbour, &Frame::Members(vec![claim(4)]));
    list(&mut local);
    run(&mut local, 600);
    assert_eq!(forwarded_reports(&mut local, neighbour), [], "the member may still refute");
    list(&mut local);
    run(&mut local, 600);
    assert_eq!(
        forwarded_reports(&mut local, neighbour),
        [2],
        "reports from two of the eight observers suffice"
    );
    run(&mut local, 2000);
    assert_eq!(forwarded_reports(&mut local, neighbour), [], "the reports are sent only once");
}

/// Buffering every report for each congested link would take megabytes.
#[test]
fn a_peer_that_stopped_reading_gets_recent_reports_and_a_view_digest() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    for first in (101..201).step_by(10) {
        let reports = (first..first + 10)
            .flat_map(|observer| (4..100).map(move |subject| report(observer, 1, subject, 0, Sight::Ok)));
        for link in [source, neighbour] {
            local.receive_frame(link, &Frame::Heartbeat);
        }
        local.receive_frame(source, &Frame::Reports(reports.collect()));
        run(&mut local, 500);
    }
    let sent = local.sent(neighbour);
    let reports: usize =
        sent.iter().map(|frame| if let Frame::Reports(reports) = frame { reports.len() } else { 0 }).sum();
    let two_grace_periods = 4 * 960;
    assert!((two_grace_periods..two_grace_periods * 2).contains(&reports), "{reports}");
    run(&mut local, 500);
    assert!(
        local.sent(neighbour).iter().any(|frame| matches!(frame, Frame::Digest { .. })),
        "further reports follow if the views differ"
    );
}

/// On a congested link, an immediate response to a digest would only sit in a buffer. But once the peer reads
/// again, it must not have to wait for the next anti-entropy round.
#[test]
fn digest_response_is_deferred_while_link_is_congested() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    let digests = |local: &mut LocalNode| {
        local.sent(neighbour).iter().filter(|frame| matches!(frame, Frame::Digest { .. })).count()
    };
    let info = vec![7; 1000].into();
    let claims = (4..100).map(|node| Claim { revision: 1, info: Bytes::clone(&info), ..claim(node) });
    local.receive_frame(source, &Frame::Members(claims.collect()));
    run(&mut local, 50);
    local.receive_frame(neighbour, &Frame::Digest { view: 1, told: false });
    assert_eq!(digests(&mut local), 0);
    run(&mut local, 500);
    assert_eq!(digests(&mut local), 1);
    run(&mut local, 500);
    assert_eq!(digests(&mut local), 0, "the digest is answered only once");
}

/// A congested link normally gets only recent reports. The correction here is older than those, but must
/// still be sent.
#[test]
fn stale_report_is_corrected_even_on_congested_link() {
    let (mut local, source, neighbour) = node_in_a_large_cluster();
    let newest = report(5, 2, 4, 0, Sight::Ok);
    local.receive_frame(source, &Frame::Reports(vec![report(5, 1, 4, 0, Sight::Lost)]));
    local.receive_frame(source, &Frame::Reports(vec![newest]));
    for _ in 0..12 {
        [source, neighbour].iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
        run(&mut local, 500);
    }
    local.sent(neighbour);
    for number in 1..=4 {
        let reports = (6..200).map(|observer| report(observer, number, 4, 0, Sight::Ok));
        local.receive_frame(source, &Frame::Reports(reports.collect()));
        run(&mut local, 30);
    }
    local.receive_frame(neighbour, &Frame::Reports(vec![report(5, 1, 4, 0, Sight::Lost)]));
    let corrects = |frame: &Frame| matches!(frame, Frame::Reports(reports) if reports.contains(&newest));
    assert!(local.sent(neighbour).iter().any(corrects));
}

/// An observer may receive a refutation and report the member as lost again before the refutation reaches
/// this node.
#[test]
fn reports_on_newer_incarnation_apply_once_refutation_arrives() {
    let (mut local, source, _) = node_in_a_large_cluster();
    let lost = (10..201).map(|observer| report(observer, 1, 4, 1, Sight::Lost));
    local.receive_frame(source, &Frame::Reports(lost.collect()));
    run(&mut local, 100);
    assert!(local.has_member(4));
    let refutation = Claim { incarnation: 1, ..claim(4) };
    local.receive_frame(source, &Frame::Members(vec![refutation]));
    run(&mut local, 2000);
    assert!(!local.has_member(4));
}
