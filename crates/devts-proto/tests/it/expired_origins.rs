//! Tests *expired* origins, which departed too long ago to be included in regular position announcements.
//! Covers when a node sends their positions, and when the receiver reports a gap for them.

use crate::local_node::{LocalNode, life};
use crate::world::id;
use devts_proto::checksum::crc32c;
use devts_proto::engine::Output;
use devts_proto::history::Forgotten;
use devts_proto::wire::{Frame, Hint};
use devts_proto::{Config, Life, LinkId};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Creates node 1 with state transfer enabled, and links it to node 2, whose kind is `kind`.
fn linked(kind: &str, forgotten: impl IntoIterator<Item = (Life, u64)>) -> (LocalNode, LinkId) {
    let mut local = LocalNode::prepared((life(1), kind), Config::default(), 0, |engine| {
        engine.take_states();
        forgotten.into_iter().for_each(|(origin, last)| engine.restore_forgotten(origin, last));
    });
    let link = local.connect(2);
    (local, link)
}

/// Runs for `seconds` with heartbeats from the peer, and returns the number of `Hint::Expired` frames sent to
/// the peer.
fn run(local: &mut LocalNode, link: LinkId, seconds: u64) -> usize {
    let frames = (0..seconds).flat_map(|_| {
        local.receive_frame(link, &Frame::Heartbeat);
        local.advance(SECOND);
        local.sent(link)
    });
    frames.filter(|frame| *frame == Frame::Skipped(0xca)).count()
}

fn receive_expired(local: &mut LocalNode, link: LinkId, has_state: bool, positions: Vec<(Life, u64)>) {
    let mut hint = Vec::new();
    Hint::Expired { has_state, positions }.encode(crc32c, &mut hint);
    local.receive(link, hint);
}

fn gaps(local: &LocalNode) -> Vec<(Life, u64, u64)> {
    let gaps = local.outputs.iter().filter_map(|output| match output {
        Output::Gap { origin, first, last } => Some((*origin, *first, *last)),
        _ => None,
    });
    gaps.collect()
}

#[test]
fn expired_positions_are_sent_once_per_link() {
    let (mut local, link) = linked("peer", (10..310).map(|node| (life(node), 1)));
    assert_eq!([9, 12, 60].map(|seconds| run(&mut local, link, seconds)), [0, 2, 0]);
}

/// Also checks that no gap is reported for the node's own events, for the events of a current member, or for
/// an invalid position.
#[test]
fn unknown_expired_origin_is_a_gap_only_if_peer_of_same_kind_has_state() {
    for (kind, has_state, unknown) in
        [("peer", true, Some((life(7), 1, 4))), ("peer", false, None), ("other", true, None)]
    {
        let (mut local, link) = linked(kind, [(life(5), 4), (life(6), 2)]);
        local.engine.set_ready();
        let positions = [1, 2, 5, 6, 7].map(|node| (life(node), 4));
        receive_expired(&mut local, link, has_state, [&positions[..], &[(life(8), u64::MAX)]].concat());
        run(&mut local, link, 90);
        assert_eq!(gaps(&local), [Some((life(6), 3, 4)), unknown].into_iter().flatten().collect::<Vec<_>>());
    }
}

#[test]
fn events_covered_by_snapshot_are_not_reported_as_gap() {
    let (mut local, link) = linked("peer", []);
    receive_expired(&mut local, link, true, (5..9).map(|node| (life(node), 4)).collect());
    run(&mut local, link, 30);
    local.engine.restored(local.now, &[(life(5), 4)].into());
    local.engine.set_ready();
    run(&mut local, link, 10);
    local.engine.restored(local.now, &[(life(7), 4), (life(8), 4)].into());
    run(&mut local, link, 30);
    assert_eq!(gaps(&local), [(life(6), 1, 4)], "a joiner has none, and a member one at a time");
}

/// A bounded table holds the final positions of garbage-collected origins. Once it has overflowed, the node
/// cannot know whether it ever received the events of an older origin.
#[test]
fn gaps_are_reported_only_for_recent_origins_after_table_overflow() {
    let started = |boot| Life { node: id(9), boot };
    let (mut local, link) = linked("peer", (0..=Forgotten::MAX as u64).map(|boot| (started(boot), 1)));
    local.engine.set_ready();
    receive_expired(&mut local, link, true, vec![(started(0), 1), (started(5000), 1)]);
    run(&mut local, link, 30);
    assert_eq!(gaps(&local), [(started(5000), 1, 1)]);
}
