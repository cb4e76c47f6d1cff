//! Tests members that return after a failure: immediately or after flap damping, at a new address, and with
//! missed events.

use crate::local_node::{LocalNode, address, claim, encoded, event, handshake_frames, hello, life, report};
use bytes::Bytes;
use devts_proto::claim::{Claim, Sight};
use devts_proto::engine::{DialFailure, Output, Refusal, Target};
use devts_proto::wire::{Frame, Hello};
use devts_proto::{Life, LinkId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Advances the clock by 100 ms and completes all dials. Node 2 responds with a flap damping refusal, and all
/// other addresses refuse the connection.
fn advance_100ms(local: &mut LocalNode) {
    local.advance(SECOND / 10);
    for output in std::mem::take(&mut local.outputs) {
        if let Output::Dial { to: Target::Address(to), .. } = output {
            local.dialled.push(to);
        }
        match output {
            Output::Dial { link, to: Target::Address(at) } if at == address(2) => {
                local.engine.handle_link_up(local.now, link);
                let reason = Refusal::Unsteady;
                let text = String::new();
                local.receive_frame(
                    link,
                    &Frame::Refuse { reason, min_version: 1, max_version: 1, text, at: None },
                );
            }
            Output::Dial { link, .. } => {
                local.engine.handle_dial_failed(local.now, link, DialFailure::Refused);
            }
            _ => {}
        }
    }
    local.drain();
}

/// The member is readmitted even before it learns of its removal and refutes it.
#[test]
fn failed_member_is_readmitted_on_handshake() {
    let mut local = LocalNode::new();
    local.connect(2);
    assert!(local.has_member(2));
    (0..100).for_each(|_| advance_100ms(&mut local));
    assert!(!local.has_member(2));
    local.connect(2);
    assert!(local.has_member(2));
}

#[test]
fn lagging_peer_is_sent_local_position_immediately() {
    let mut local = LocalNode::new();
    let origin = local.connect(2);
    let other = local.connect(3);
    let events = Bytes::from(event(1).repeat(5));
    local.receive_frame(origin, &Frame::Run { origin: life(2), first: 1, count: 5, events });
    local.sent(other);
    local.receive_frame(other, &Frame::Have(vec![(life(2), 3)]));
    assert!(local.sent(other).contains(&Frame::Have(vec![(life(2), 5)])));
}

/// The link to the member's old address closes, which triggers a new dial.
#[test]
fn member_is_dialled_at_its_new_address() {
    let mut local = LocalNode::new();
    let link = local.connect(2);
    let other = local.connect(3);
    let moved = Claim { revision: 1, address: address(99), ..claim(2) };
    local.receive_frame(other, &Frame::Members(vec![moved]));
    local.engine.handle_link_down(local.now, link);
    (0..10).for_each(|_| advance_100ms(&mut local));
    assert!(local.dialled.contains(&address(99)) && !local.dialled.contains(&address(2)));
    assert_eq!(local.engine.view().count(), 3, "the member is not duplicated");
    local.sent(other);
    local.engine.set_address(address(7)); // now change this node's own address
    advance_100ms(&mut local);
    let announced = local.sent(other).into_iter().find_map(|frame| match frame {
        Frame::Members(claims) => Some((claims[0].life, claims[0].revision, claims[0].address)),
        _ => None,
    });
    assert_eq!(announced, Some((life(1), 1, address(7))));
}

/// Eleven members that keep reporting node 2 as lost.
struct Accusers {
    links: Vec<(u64, LinkId)>,
    reports: u64,
}

impl Accusers {
    /// Makes node 2 fail twice, so that flap damping applies to it.
    fn new(local: &mut LocalNode) -> Accusers {
        let mut accusers =
            Accusers { links: (10..21).map(|node| (node, local.connect(node))).collect(), reports: 0 };
        for _ in 0..2 {
            local.connect(2);
            assert!(local.has_member(2));
            (0..100).for_each(|_| accusers.advance_100ms(local));
            assert!(!local.has_member(2));
        }
        accusers
    }

    /// Sends a new report from each accuser, then calls [`advance_100ms`].
    fn advance_100ms(&mut self, local: &mut LocalNode) {
        self.reports += 1;
        for (node, link) in &self.links {
            let lost = report(*node, self.reports, 2, 0, Sight::Lost);
            local.receive_frame(*link, &Frame::Reports(vec![lost]));
        }
        advance_100ms(local);
    }
}

/// The member's membership claim is ignored until the member is readmitted, but the address in its handshake
/// is used.
#[test]
fn a_refused_member_is_dialled_at_the_address_in_its_handshake() {
    let mut local = LocalNode::new();
    let mut accusers = Accusers::new(&mut local);
    let hello = Hello { revision: 1, address: address(99), ..hello(2) };
    let link = local.accept();
    local.receive_frame(link, &Frame::Hello(hello.into()));
    assert!(local.is_closed(link) && !local.has_member(2));
    local.dialled.clear();
    (0..100).for_each(|_| accusers.advance_100ms(&mut local));
    assert!(local.dialled.contains(&address(99)) && !local.dialled.contains(&address(2)));
}

/// Two nodes can refuse each other because of flap damping. Each must count the refusal as proof that the
/// other node is reachable.
#[test]
fn a_refusal_proves_that_a_flapping_member_is_reachable() {
    let mut local = LocalNode::new();
    let mut accusers = Accusers::new(&mut local);
    let mut advance_100ms = |local: &mut LocalNode| accusers.advance_100ms(local);
    let is_refused = |local: &mut LocalNode| {
        let link = local.accept();
        local.receive(link, handshake_frames(2).iter().flat_map(encoded).collect());
        local.is_closed(link) && !local.has_member(2)
    };
    assert!(is_refused(&mut local), "flap damping starts after the second failure");
    (0..500).for_each(|_| advance_100ms(&mut local));
    assert!(is_refused(&mut local), "flap damping lasts for a minute");
    (0..200).for_each(|_| advance_100ms(&mut local));
    local.connect(2);
    assert!(local.has_member(2));
    (0..1100).for_each(|_| advance_100ms(&mut local));
    assert!(is_refused(&mut local), "flap damping doubles after the third failure");
    (0..300).for_each(|_| advance_100ms(&mut local));
    local.connect(2);
    assert!(local.has_member(2));
}

/// This node has lost most of its links. One peer still hears from those members, so the fault must be in
/// this node's own connectivity.
#[test]
fn isolated_node_does_not_apply_flap_damping() {
    let mut local = LocalNode::new();
    let links: Vec<LinkId> = (10..21).map(|node| local.connect(node)).collect();
    links[1..].iter().for_each(|link| local.engine.handle_link_down(local.now, *link));
    for round in 0..3 {
        local.connect(2);
        assert!(local.has_member(2), "{round}");
        for number in 100 * round + 1..=100 * (round + 1) {
            let lost = (10..21).map(|node| report(node, number, 2, 0, Sight::Lost));
            let heard = (11..21).map(|node| report(10, number, node, 0, Sight::Ok));
            local.receive_frame(links[0], &Frame::Reports(lost.chain(heard).collect()));
            advance_100ms(&mut local);
        }
        assert!(!local.has_member(2) && local.has_member(20));
    }
}

/// A neighbour that forwards the membership claims and reports of 200 other members.
struct Gossiper {
    link: LinkId,
    incarnations: BTreeMap<u64, u32>,
    reports: u64,
}

impl Gossiper {
    fn new(local: &mut LocalNode) -> Gossiper {
        let mut gossiper = Gossiper {
            link: local.connect(2),
            incarnations: (3..203).map(|node| (node, 0)).collect(),
            reports: 0,
        };
        (3..203).step_by(50).for_each(|first| gossiper.claims(local, first..first + 50));
        gossiper
    }

    fn claims(&mut self, local: &mut LocalNode, nodes: Range<u64>) {
        let claims = nodes.map(|node| Claim { incarnation: self.incarnations[&node], ..claim(node) });
        local.receive_frame(self.link, &Frame::Members(claims.collect()));
    }

    /// Raises the incarnation numbers of `nodes`, as if they had refuted reports against them.
    fn refute(&mut self, local: &mut LocalNode, nodes: Range<u64>) {
        nodes.clone().for_each(|node| *self.incarnations.get_mut(&node).expect("a known member") += 1);
        self.claims(local, nodes);
    }

    /// Runs for ten seconds in which all members are reported as alive, except for `lost`, which 100
    /// observers report as lost.
    fn run_10s(&mut self, local: &mut LocalNode, lost: Option<u64>) {
        for _ in 0..100 {
            self.reports += 1;
            let report =
                |observer, node, sight| report(observer, self.reports, node, self.incarnations[&node], sight);
            let heard = (3..203).filter(|node| Some(*node) != lost).map(|node| report(2, node, Sight::Ok));
            let lost = lost.into_iter().flat_map(|node| (50..150).map(move |observer| (observer, node)));
            let lost = lost.map(|(observer, node)| report(observer, node, Sight::Lost));
            local.receive_frame(self.link, &Frame::Reports(heard.chain(lost).collect()));
            advance_100ms(local);
        }
    }
}

/// The member refuted an accusation at the same time as many other members, so that accusation must not count
/// as an earlier failure. Most of those members are not neighbours of this node, and some have refuted again
/// since.
#[test]
fn a_mass_failure_does_not_count_as_a_flap() {
    let mut local = LocalNode::new();
    let mut others = Gossiper::new(&mut local);
    for answer in [150..190, 151..170] {
        others.run_10s(&mut local, None);
        others.refute(&mut local, answer);
    }
    others.run_10s(&mut local, None);
    assert_eq!(local.engine.view().count(), 202);
    others.run_10s(&mut local, Some(150));
    assert!(!local.has_member(150));
    others.refute(&mut local, 150..151);
    assert!(local.has_member(150));
}

/// This node has no link to a member that may have the missing events, but other members still hear from that
/// member.
#[test]
fn gap_report_is_delayed_while_potential_source_is_unreachable() {
    let mut local = LocalNode::new();
    let _ = local.connect(2);
    let other = local.connect(3);
    local.receive_frame(other, &Frame::Members(vec![claim(4)]));
    local.receive_frame(other, &Frame::Have(vec![(life(2), 5)]));
    let mut reported = None;
    for tenths in 0..600 {
        let heard = report(3, tenths + 1, 4, 0, Sight::Ok);
        local.receive_frame(other, &Frame::Reports(vec![heard]));
        if tenths == 100 {
            local.receive_frame(other, &Frame::Gap { origin: life(2), next: 6 });
        }
        advance_100ms(&mut local);
        if reported.is_none() && local.engine.counters().events_missed > 0 {
            reported = Some(tenths / 10);
        }
    }
    assert!(local.has_member(4) && !local.has_member(2));
    assert!(reported.is_some_and(|second| (40..50).contains(&second)), "after {reported:?} s");
}

/// A peer that has just been asked gets the full timeout to respond, no matter how long the repair has been
/// running.
#[test]
fn late_repair_request_is_not_retried_immediately() {
    let mut local = LocalNode::new();
    let _ = local.connect(2);
    let other = local.connect(3);
    local.receive_frame(other, &Frame::Members(vec![claim(4)]));
    local.receive_frame(other, &Frame::Have(vec![(life(2), 5)]));
    let mut late = None;
    let mut asked = Vec::new();
    for tenths in 0..340 {
        let heard = report(3, tenths + 1, 4, 0, Sight::Ok);
        local.receive_frame(other, &Frame::Reports(vec![heard]));
        match tenths {
            100 => local.receive_frame(other, &Frame::Gap { origin: life(2), next: 6 }),
            255 => {
                let link = local.connect(4);
                local.receive_frame(link, &Frame::Have(vec![(life(2), 5)]));
                late = Some(link);
            }
            _ => {}
        }
        advance_100ms(&mut local);
        let sent = [Some(other), late].into_iter().flatten().flat_map(|link| local.sent(link));
        let wants = sent.filter(|frame| matches!(frame, Frame::Want { .. })).count();
        asked.extend((0..wants).map(|_| tenths));
    }
    assert_eq!(asked, [39, 255], "each peer is asked once");
}

/// Connects the next incarnation of node 3.
fn join_next_life(local: &mut LocalNode) -> LinkId {
    let next = Life { boot: 2, ..life(3) };
    let link = local.accept();
    let [_, _, resume] = handshake_frames(3);
    let handshake = [
        Frame::Hello(Hello { life: next, ..hello(3) }.into()),
        Frame::Members(vec![Claim { life: next, ..claim(3) }]),
        resume,
    ];
    local.receive(link, handshake.iter().flat_map(encoded).collect());
    link
}

/// Takes the `Events` outputs and the notifications about the end of an event stream from the node's outputs,
/// and formats them as strings.
fn take_deliveries(local: &mut LocalNode) -> Vec<String> {
    let take_deliveries = std::mem::take(&mut local.outputs).into_iter().filter_map(|output| match output {
        Output::Events { origin, first, .. } => Some(format!("event {first} of {}", origin.boot)),
        Output::Ending { .. } => Some("more follow".into()),
        Output::Ended { .. } => Some("end".into()),
        _ => None,
    });
    take_deliveries.collect()
}

/// Only the restarted process has the last event of its predecessor. `Ended` may already have been output for
/// the predecessor by then.
#[test]
fn end_notification_follows_events_recovered_by_restarted_process() {
    for was_removed in [false, true] {
        let mut local = LocalNode::new();
        let run = |origin, first| Frame::Run { origin, first, count: 1, events: event(1).into() };
        let link = local.connect(3);
        local.receive_frame(link, &run(life(3), 1));
        assert_eq!(take_deliveries(&mut local), ["event 1 of 1"]);
        if was_removed {
            local.engine.handle_link_down(local.now, link);
            (0..100).for_each(|_| local.advance(SECOND / 10));
            assert_eq!(take_deliveries(&mut local), ["end"]);
        }
        let link = join_next_life(&mut local);
        assert!(take_deliveries(&mut local).is_empty());
        local.receive_frame(link, &Frame::Have(vec![(life(3), 2)]));
        assert!(local.sent(link).contains(&Frame::Want { origin: life(3), from: 2 }));
        let next = Life { boot: 2, ..life(3) };
        local.receive_frame(link, &run(next, 1));
        local.receive_frame(link, &run(life(3), 2));
        let expected = ["more follow", "event 1 of 2", "event 2 of 1", "end"];
        assert_eq!(
            take_deliveries(&mut local),
            expected[usize::from(!was_removed)..],
            "removed: {was_removed}"
        );
    }
}
