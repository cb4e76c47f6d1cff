//! Tests of the exact table output.

use super::{Feed, Gauge, Lag, NodeCounters, PeerStats, Queue, Stats, Tree, Unit, Way};
use devts_proto::NodeId;
use std::time::Duration;

fn n(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn stats(queues: Vec<Queue>, peers: Vec<PeerStats>, feeds: &[(u64, u64)]) -> Stats {
    let depth = 1 + usize::from(feeds.iter().any(|(origin, by)| origin != by));
    let feeds = feeds.iter().map(|(origin, by)| Feed::new(n(*origin), n(*by))).collect();
    Stats::new(n(1), queues, peers, (feeds, Tree::new(120, depth)), NodeCounters::default())
}

fn peer(id: u64, lag: Option<Lag>, change: impl FnOnce(&mut PeerStats)) -> PeerStats {
    let mut peer = PeerStats::new(n(id));
    peer.lag = lag;
    change(&mut peer);
    peer
}

#[test]
fn display_prints_one_row_per_queue_and_peer() {
    let queues = vec![
        Queue::new("history", Unit::Bytes, Some(16 << 20), [1_300_000]).dropped(12),
        Queue::new("requests", Unit::Items, Some(256), [256, 3]).refused(44),
        Queue::new("mailbox", Unit::Bytes, None, [1023]),
    ];
    let peers = vec![
        peer(2, Some(Lag::default()), |peer| {
            peer.silent = Some(Duration::from_millis(8));
            peer.way = Way::Stream;
        }),
        peer(3, Some(Lag::new(70, 5 << 20)), |peer| {
            (peer.calls, peer.unhandled) = (2048, 7);
            (peer.events_resent, peer.bytes_resent) = (15, 300);
            peer.silent = Some(Duration::from_millis(1250));
            peer.way = Way::Through(vec![n(2), n(5)]);
            peer.holds_back = Some(Duration::from_secs(3));
        }),
        peer(4, Some(Lag::new(90, 6 << 20)), |peer| (peer.is_member, peer.is_slow) = (false, true)),
        peer(0xa3f2_0000_0000_0001, None, |_| ()),
    ];
    let expected = "\
queues of n1       count      held   fullest     bound  refused  dropped
history                1   1.2 MiB   1.2 MiB  16.0 MiB        0       12
requests               2       259       256       256       44        0
mailbox                1    1023 B    1023 B         -        0        0

gauges of n1
orders_open                              3  orders without a payment

peers of n1           behind  in bytes     calls unhandled    silent  link
n4                        90   6.0 MiB       0 B       0 B         -  none, down, slow: excluded
n3                        70   5.0 MiB   2.0 KiB       7 B   1.250 s  through n2, n5, holds emitters back for 3.000 s, resent 15 events and 300 B of calls
n2                         0       0 B       0 B       0 B   0.008 s  stream
a3f2 (guest)               -         -       0 B       0 B         -  none

nodes whose events arrive directly: 2, through neighbours: 1
own events go to 120 nodes over at most 2 links";
    let mut snapshot = stats(queues, peers, &[(2, 2), (3, 3), (4, 2)]);
    snapshot.gauges = vec![Gauge { name: "orders_open", text: "orders without a payment", value: 3 }];
    snapshot.guests = vec![n(0xa3f2_0000_0000_0001)];
    assert_eq!(snapshot.to_string(), expected);
    assert_eq!(snapshot.queue("requests").map(|queue| (queue.held, queue.fullest)), Some((259, 256)));
    assert_eq!(snapshot.peer(n(3)).map(|peer| peer.events_resent), Some(15));
}

#[test]
fn the_peers_with_the_largest_lag_are_shown() {
    let behind = |id| peer(id, Some(Lag::new(id, id << 10)), |_| ());
    let text = stats(vec![], (2..1001).map(behind).collect(), &[(2, 2)]).to_string();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[3].starts_with("n1000 ") && lines[22].starts_with("n981 "), "{text}");
    assert_eq!(
        lines[23..],
        ["and 979 more with no greater lag", "", "nodes whose events arrive directly: 1"]
    );
}

#[test]
fn every_counter_has_a_unique_name() {
    let counted = NodeCounters::default();
    let mut names: Vec<&str> = counted.named().into_iter().map(|(name, _)| name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), format!("{counted:?}").matches(": 0").count(), "{names:?}");
}
