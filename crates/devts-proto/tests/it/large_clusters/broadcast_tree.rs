//! Frame-level tests of a single node in a broadcast tree: repair, pruning, forwarding, and the progress that
//! it reports to its parent.

use crate::local_node::{LocalNode, decoded, event, life};
use bytes::Bytes;
use core::time::Duration;
use devts_proto::LinkId;
use devts_proto::config::Config;
use devts_proto::engine::Output;
use devts_proto::wire::{Frame, Outgoing};

/// The node that emits the events in these tests.
const ORIGIN: u64 = 4;

/// Returns node 1 in broadcast tree mode, with its links to node 2, node 3 and the origin.
fn node_in_a_tree() -> (LocalNode, LinkId, LinkId, LinkId) {
    let mut config = Config::default();
    config.full_mesh = 2;
    config.history = 1 << 20;
    let mut local = LocalNode::with(config);
    let links = [2, 3, ORIGIN].map(|node| local.connect(node));
    local.advance(Duration::ZERO);
    for link in links {
        local.receive_frame(link, &Frame::Credit { events: 1 << 30, calls: 0, bulk: 0 });
        local.sent(link);
    }
    (local, links[0], links[1], links[2])
}

/// Delivers `count` of the origin's events on `link`, one per frame, with bodies of `size` bytes.
fn receive_events(local: &mut LocalNode, link: LinkId, first: u64, count: u32, size: usize) {
    for seq in (first..).take(count as usize) {
        let events = Bytes::from(event(size));
        let run = Frame::Run { origin: life(ORIGIN), first: seq, count: 1, events };
        local.receive_frame(link, &run);
    }
}

fn receive_want(local: &mut LocalNode, link: LinkId, from: u64) {
    local.receive_frame(link, &Frame::Want { origin: life(ORIGIN), from });
}

fn receive_position(local: &mut LocalNode, link: LinkId, seq: u64) {
    local.receive_frame(link, &Frame::Have(vec![(life(ORIGIN), seq)]));
}

/// Returns whether the node has just pruned `link` from the origin's tree.
fn prunes(local: &mut LocalNode, link: LinkId) -> bool {
    local.sent(link).contains(&Frame::Want { origin: life(ORIGIN), from: u64::MAX })
}

/// Returns the subtree progress that the node reports on `link`: the lowest position among the receivers
/// below it, and their number.
fn progress_below(local: &mut LocalNode, link: LinkId) -> Option<(u64, u32)> {
    local.advance(Duration::from_millis(300));
    let subtree_progress = |frame| match frame {
        Frame::Behind { upto, members, .. } => Some((upto, members)),
        _ => None,
    };
    local.sent(link).into_iter().filter_map(subtree_progress).last()
}

/// The peer has not announced a position, but may be the only peer that still has the missing event.
#[test]
fn a_repair_asks_the_peer_that_sent_later_events() {
    let (mut local, first_peer, other_peer, origin) = node_in_a_tree();
    receive_position(&mut local, first_peer, 2);
    for link in [first_peer, origin] {
        assert!(local.sent(link).contains(&Frame::Want { origin: life(ORIGIN), from: 1 }));
        local.receive_frame(link, &Frame::Gap { origin: life(ORIGIN), next: 2 });
    }
    local.sent(other_peer);
    receive_events(&mut local, other_peer, 2, 1, 100);
    assert!(local.sent(other_peer).contains(&Frame::Want { origin: life(ORIGIN), from: 1 }));
}

/// A peer asks for an event that this node is missing too. The peer needs a response, because it only reports
/// a gap once no neighbour can have the event.
#[test]
fn node_confirms_missing_event_unless_it_may_be_in_flight() {
    let (mut local, first_peer, _, origin) = node_in_a_tree();
    let lacks_frame = |from, told| Frame::Lacks { origin: life(ORIGIN), from, told };
    local.receive_frame(first_peer, &lacks_frame(1, false));
    assert!(local.sent(first_peer).contains(&lacks_frame(1, true)));
    receive_events(&mut local, origin, 1, 1, 8);
    local.receive_frame(first_peer, &lacks_frame(2, false));
    assert!(!local.sent(first_peer).contains(&lacks_frame(2, true)), "the next event may be in flight");
}

/// If a gap in the events of an unknown origin were forwarded, a single forged frame would make every node in
/// the cluster report it.
#[test]
fn a_gap_of_an_unknown_origin_is_not_forwarded() {
    let (mut local, first_peer, other_peer, _) = node_in_a_tree();
    local.receive_frame(first_peer, &Frame::Gap { origin: life(99), next: 2 });
    let mut sent = Vec::new();
    for _ in 0..500 {
        local.advance(Duration::from_millis(100));
        [first_peer, other_peer].iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
        sent.extend(local.sent(other_peer));
    }
    let named = |frame: &Frame| matches!(frame, Frame::Have(have) if have.contains(&(life(99), 1)));
    assert!(!sent.iter().any(named));
    assert!(
        local.outputs.iter().any(|output| matches!(output, Output::Gap { .. })),
        "the node reports the gap locally"
    );
}

#[test]
fn a_repeated_gap_frame_does_not_delay_the_gap() {
    let (mut local, first_peer, other_peer, origin) = node_in_a_tree();
    for _ in 0..500 {
        [other_peer, origin].iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
        local.receive_frame(first_peer, &Frame::Gap { origin: life(99), next: 2 });
        local.advance(Duration::from_millis(100));
    }
    assert!(local.outputs.iter().any(|output| matches!(output, Output::Gap { .. })));
}

#[test]
fn peer_that_evicted_events_is_pruned_after_repair() {
    let (mut local, a, _, origin) = node_in_a_tree();
    receive_position(&mut local, a, 3);
    assert!(local.sent(a).contains(&Frame::Want { origin: life(ORIGIN), from: 1 }));
    local.receive_frame(a, &Frame::Gap { origin: life(ORIGIN), next: 3 });
    receive_events(&mut local, origin, 1, 3, 8);
    assert!(prunes(&mut local, a));
}

#[test]
fn repair_resumes_from_same_peer_after_gap() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_events(&mut local, origin, 1, 1, 8);
    local.advance(Duration::from_millis(1300));
    local.sent(a);
    receive_position(&mut local, a, 5);
    for link in [a, b, origin] {
        local.receive_frame(link, &Frame::Gap { origin: life(ORIGIN), next: 4 });
    }
    for _ in 0..20 {
        local.advance(Duration::from_millis(100)); // the node waits in case a more distant node has the events
    }
    let wants: Vec<u64> = local
        .sent(a)
        .into_iter()
        .filter_map(|frame| match frame {
            Frame::Want { from, .. } => Some(from),
            _ => None,
        })
        .collect();
    assert_eq!(wants, [2, 4], "events 2 and 3 are lost, so the repair resumes at 4");
}

#[test]
fn peer_that_sent_events_out_of_order_is_pruned_after_repair() {
    let (mut local, a, b, _) = node_in_a_tree();
    receive_position(&mut local, a, 3);
    receive_events(&mut local, b, 3, 1, 8);
    assert!(!prunes(&mut local, b), "the earlier events are still being fetched from `a`");
    receive_events(&mut local, a, 1, 3, 8);
    assert!(prunes(&mut local, b));
}

#[test]
fn link_pruned_before_first_event_receives_no_events() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_want(&mut local, a, u64::MAX);
    receive_events(&mut local, origin, 1, 1, 8);
    let is_run = |frame: &Frame| matches!(frame, Frame::Run { .. });
    assert!(!local.sent(a).iter().any(is_run));
    assert!(local.sent(b).iter().any(is_run));
}

#[test]
fn a_parent_learns_of_receivers_that_are_added_later() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_events(&mut local, origin, 1, 3, 8);
    [a, b].iter().for_each(|link| receive_want(&mut local, *link, u64::MAX));
    progress_below(&mut local, origin);
    receive_want(&mut local, a, 1);
    assert_eq!(progress_below(&mut local, origin), Some((0, 1)));
    receive_position(&mut local, a, 3);
    assert_eq!(progress_below(&mut local, origin), Some((3, 1)));
}

#[test]
fn origin_is_notified_when_node_changes_parent() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_events(&mut local, origin, 1, 1, 8);
    receive_want(&mut local, b, u64::MAX);
    assert_eq!(progress_below(&mut local, origin), Some((0, 1)), "peer `a` is a child of this node");
    receive_events(&mut local, a, 2, 1, 8);
    assert_eq!(progress_below(&mut local, origin), Some((u64::MAX, 0)));
}

#[test]
fn excluded_receiver_rejoins_flow_control_after_catching_up() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_want(&mut local, b, u64::MAX);
    receive_events(&mut local, origin, 1, 9, 60_000);
    local.advance(Duration::from_millis(1300));
    receive_events(&mut local, origin, 10, 1, 8);
    receive_want(&mut local, a, 1);
    assert_eq!(
        progress_below(&mut local, origin),
        Some((u64::MAX, 1)),
        "peer `a` is excluded while it requests old events"
    );
    receive_position(&mut local, a, 10);
    receive_events(&mut local, origin, 11, 1, 8);
    assert_eq!(progress_below(&mut local, origin), Some((10, 1)));
}

/// The receiver is catching up rather than slow, so no warning is logged.
#[test]
fn receiver_fetching_old_events_is_excluded_without_warning() {
    let (mut local, a, b, _) = node_in_a_tree();
    let local_origin = life(1);
    local.receive_frame(b, &Frame::Want { origin: local_origin, from: u64::MAX });
    (0..9).for_each(|_| _ = local.emit(60_000));
    local.advance(Duration::from_millis(1300));
    local.emit(8);
    let is_slow = |local: &LocalNode| {
        let mut peers = local.engine.peers(local.now);
        peers.any(|peer| peer.node == life(2).node && peer.is_slow)
    };
    local.receive_frame(a, &Frame::Want { origin: local_origin, from: 1 });
    assert!(is_slow(&local), "the receiver is missing old events");
    local.receive_frame(a, &Frame::Have(vec![(local_origin, 5)]));
    local.receive_frame(a, &Frame::Have(vec![(local_origin, 10)]));
    assert!(!is_slow(&local), "the receiver has caught up");
    assert_eq!(local.engine.counters().slow, 0);
    assert!(!local.outputs.iter().any(|output| matches!(output, Output::Slow { .. })));
}

#[test]
fn credit_is_returned_for_discarded_events() {
    let mut local = LocalNode::with(Config::default());
    let link = local.connect(2);
    local.advance(Duration::ZERO);
    let granted = |local: &mut LocalNode| {
        let event_credit = |frame| match frame {
            Frame::Credit { events, .. } => Some(events),
            _ => None,
        };
        local.sent(link).into_iter().filter_map(event_credit).max()
    };
    let first = granted(&mut local).expect("the peer gets credit");
    // The peer forwards events because it does not know yet that the origin has a direct link or has left.
    receive_events(&mut local, link, 1, 2, first as usize / 2 - 100);
    assert!(granted(&mut local).is_some_and(|now| now > first), "otherwise the link would stall forever");
}

#[test]
fn a_single_event_is_not_fragmented_to_fill_a_write() {
    let (mut local, a, _, _) = node_in_a_tree();
    local.receive_frame(a, &Frame::Have(vec![(life(1), 0)]));
    local.emit(10_000);
    let sent = local.sent_within(a, 16 << 10);
    assert!(sent.iter().any(|frame| matches!(frame, Frame::Run { .. })), "{sent:?}");
}

/// On a slow link each write is small, so calls or the node's own events could fill every write.
#[test]
fn calls_and_own_events_do_not_starve_forwarded_events() {
    let (mut local, a, _, origin) = node_in_a_tree();
    local.receive_frame(a, &Frame::Have(vec![(life(1), 0)]));
    local.receive_frame(a, &Frame::Credit { events: 1 << 30, calls: 1 << 30, bulk: 0 });
    receive_events(&mut local, origin, 1, 5, 1000);
    let mut forwarded = false;
    for _ in 0..100 {
        while local.engine.send(life(2).node, 0, &[1; 30_000]).is_ok() {}
        while local.engine.may_emit() {
            local.emit(8000);
        }
        let mut out = Outgoing::default();
        local.engine.transmit(local.now, a, &mut out, 16 << 10);
        let is_from_origin =
            |frame: &Frame| matches!(frame, Frame::Run { origin, .. } if *origin == life(ORIGIN));
        forwarded |= decoded(&out).iter().any(is_from_origin);
    }
    assert!(forwarded);
}

/// An event that arrives in the same read must not evict the large event before it is forwarded.
#[test]
fn large_event_is_not_evicted_by_its_successor() {
    let (mut local, a, _, origin) = node_in_a_tree();
    let event = event(1_200_000);
    let total = event.len() as u32;
    for (part, bytes) in event.chunks(60_000).enumerate() {
        let offset = part as u32 * 60_000;
        let bytes = Bytes::copy_from_slice(bytes);
        local.receive_frame(origin, &Frame::Fragment { origin: life(ORIGIN), seq: 1, total, offset, bytes });
    }
    receive_events(&mut local, origin, 2, 1, 8);
    let sent = local.sent(a);
    assert!(!sent.iter().any(|frame| matches!(frame, Frame::Gap { .. })));
    assert!(sent.iter().any(|frame| matches!(frame, Frame::Fragment { .. })));
}

#[test]
fn a_busy_node_still_announces_its_positions() {
    let (mut local, a, b, origin) = node_in_a_tree();
    for link in [a, b, origin] {
        local.receive_frame(link, &Frame::Have(vec![(life(1), 0)]));
    }
    receive_want(&mut local, b, u64::MAX);
    let mut announced = false;
    for seq in 1..=20 {
        local.emit(0);
        receive_events(&mut local, origin, seq, 1, 8);
        local.advance(Duration::from_millis(100));
        let is_from_origin = |frame: &Frame| matches!(frame, Frame::Have(have) if have[0].0 == life(ORIGIN));
        [a, origin].iter().for_each(|link| _ = local.sent(*link));
        announced |= local.sent(b).iter().any(is_from_origin);
    }
    assert!(announced);
}

#[test]
fn a_repair_asks_another_peer_when_the_first_does_not_answer() {
    let (mut local, a, b, origin) = node_in_a_tree();
    receive_position(&mut local, a, 3);
    receive_position(&mut local, b, 3);
    let wanted = Frame::Want { origin: life(ORIGIN), from: 1 };
    assert!(local.sent(a).contains(&wanted));
    let mut asked = false;
    for _ in 0..80 {
        [a, b, origin].iter().for_each(|link| local.receive_frame(*link, &Frame::Heartbeat));
        local.advance(Duration::from_millis(500));
        asked |= local.sent(b).contains(&wanted);
    }
    assert!(asked);
}

#[test]
fn lost_parent_is_not_replaced_by_a_child() {
    let (mut local, a, b, _) = node_in_a_tree();
    let other_peer = local.connect(5);
    local.advance(Duration::ZERO);
    receive_want(&mut local, other_peer, u64::MAX);
    receive_events(&mut local, a, 1, 5, 8);
    receive_position(&mut local, b, 5);
    receive_position(&mut local, other_peer, 4);
    local.sent(other_peer);
    local.engine.handle_link_down(local.now, a);
    local.drain();
    assert!(local.sent(other_peer).contains(&Frame::Want { origin: life(ORIGIN), from: 6 }));
}
