//! Tests of what a leader sends to whom, with three replicas whose writes take no time.

use super::{ACTIVE, Due, ENOUGH_BYTES, GRACE, LAG, Notices, Outgoing, Replication};
use crate::raft::message::Body;
use crate::raft::replica::{Packets, Replica};
use crate::storage::map::{Precondition, Write};
use crate::storage::record::DiskId;
use std::time::Duration;

struct Store {
    /// The first one leads.
    replicas: [Replica; 3],
    replication: Replication,
    now: Duration,
}

impl Store {
    fn new(notices: Notices) -> Store {
        let replicas = [1, 2, 3].map(|id| Replica::new_store(id, [1, 2, 3].into()));
        let mut store = Store { replicas, replication: Replication::default(), now: Duration::from_secs(1) };
        [2, 3].into_iter().for_each(|disk| store.replication.set_notices(disk, notices));
        store.replicas[0].on_timeout();
        for _ in 0..3 {
            let packets = store.advance().packets;
            store.deliver(packets, &[2, 3]);
        }
        store.now += ACTIVE;
        assert!(store.advance().packets.is_empty() && store.replicas[0].is_ready());
        store.now += ACTIVE;
        store
    }

    /// Appends a write, for a caller on this disk.
    fn write(&mut self, caller: DiskId) -> u64 {
        let write = Write { key: "a".into(), value: None, precondition: Precondition::Always };
        let index = self.replicas[0].propose(write.into()).unwrap().index;
        if caller != 1 {
            self.replication.on_call(caller, index..=index, self.now);
        }
        index
    }

    /// Lets the leader write and send what is due.
    fn advance(&mut self) -> Outgoing {
        let Store { replicas: [leader, ..], replication, now } = self;
        replication.observe(leader, *now);
        let has_batch = replication.next_batch(leader, *now) == Due::Now;
        let mut promises = Packets::new();
        if has_batch && leader.has_records() {
            leader.begin_write();
            promises = leader.end_write();
        }
        let mut outgoing = replication.take(leader, has_batch, *now);
        outgoing.packets.append(&mut promises);
        leader.apply_all();
        outgoing
    }

    /// Delivers the packets for these followers, and their responses.
    fn deliver(&mut self, packets: Packets, followers: &[DiskId]) {
        for (to, packet) in packets.into_iter().filter(|(to, _)| followers.contains(to)) {
            let follower = &mut self.replicas[to as usize - 1];
            follower.receive(packet).unwrap();
            let responses = follower.persist();
            self.replicas[0].receive_all(responses);
        }
    }
}

/// Returns the receiver and the number of entries of each append.
fn appends(outgoing: &Outgoing) -> Vec<(DiskId, usize)> {
    let len = |body: &Body| if let Body::AppendEntries { entries, .. } = body { entries.len() } else { 0 };
    outgoing.packets.iter().map(|(to, packet)| (*to, len(&packet.body))).collect()
}

fn notices(outgoing: &Outgoing) -> Vec<(DiskId, u64, Option<u64>)> {
    outgoing.notices.iter().map(|(to, notice)| (*to, notice.committed, notice.durable)).collect()
}

#[test]
fn writes_that_arrive_during_a_round_share_the_next_one() {
    let mut store = Store::new(Notices::Early);
    store.write(1);
    let first = store.advance();
    assert_eq!(appends(&first), [(2, 1), (3, 1)]);
    for _ in 0..5 {
        store.write(1);
        assert_eq!(appends(&store.advance()), []);
    }
    store.deliver(first.packets, &[2, 3]);
    assert_eq!(appends(&store.advance()), [(2, 5), (3, 5)]);
}

#[test]
fn idle_store_tells_all_followers_of_a_commit_at_once() {
    let mut store = Store::new(Notices::Early);
    let index = store.write(1);
    let packets = store.advance().packets;
    store.deliver(packets, &[2]);
    assert_eq!(notices(&store.advance()), [(2, index, None), (3, index, None)]);
    assert_eq!(store.replication.deadline(&store.replicas[0]), None);
}

#[test]
fn follower_that_is_not_needed_gets_one_append_for_several_rounds() {
    let mut store = Store::new(Notices::Early);
    let started = store.now;
    let mut sent = Vec::new();
    for _ in 0..4 {
        store.write(1);
        let outgoing = store.advance();
        sent.push(appends(&outgoing));
        store.deliver(outgoing.packets, &[2]);
        store.now += LAG / 3;
    }
    assert_eq!(sent, [vec![(2, 1), (3, 1)], vec![(2, 1)], vec![(2, 1)], vec![(3, 3), (2, 1)]]);
    assert_eq!(store.now, started + LAG + LAG / 3);
}

#[test]
fn waiting_follower_takes_over_when_the_needed_one_falls_silent() {
    let mut store = Store::new(Notices::Early);
    store.write(1);
    let first = store.advance().packets;
    store.deliver(first.clone(), &[2]);
    store.advance();
    store.deliver(first, &[3]);
    let index = store.write(1);
    assert_eq!(appends(&store.advance()), [(2, 1)]);
    store.write(1);

    assert_eq!(store.replication.deadline(&store.replicas[0]), Some(store.now + LAG + GRACE));
    store.now += LAG + GRACE;
    let packets = store.advance().packets;
    store.deliver(packets, &[3]);
    assert_eq!(store.replicas[0].committed(), index + 1);
    store.write(1);
    assert_eq!(appends(&store.advance()), [(3, 1)]);
}

#[test]
fn large_batch_is_held_for_no_follower() {
    let mut store = Store::new(Notices::Early);
    store.write(1);
    let packets = store.advance().packets;
    store.deliver(packets, &[2]);
    let value = Some(vec![0; ENOUGH_BYTES].into());
    store.replicas[0].propose(Write { key: "a".into(), value, precondition: Precondition::Always }.into());
    assert_eq!(appends(&store.advance()), [(2, 1), (3, 1)]);
}

#[test]
fn follower_keeps_up_although_its_append_is_held_unless_it_is_silent() {
    let mut store = Store::new(Notices::Early);
    store.write(1);
    let first = store.advance().packets;
    store.deliver(first.clone(), &[2]);
    store.write(1);
    let second = store.advance().packets;
    store.deliver(second, &[2]);
    assert!(!store.replicas[0].keeps_up(3));
    store.deliver(first, &[3]);
    assert!(store.replicas[0].keeps_up(3) && store.replicas[0].has_held_append(3));
}

#[test]
fn only_a_follower_that_waits_and_has_a_quick_disk_gets_an_early_notice() {
    let millis = Duration::from_millis;
    for (write_time, round_trip, is_early) in [(1, 0, true), (10, 40, true), (10, 1, false)] {
        let mut store = Store::new(Notices::for_follower(millis(write_time), millis(round_trip)));
        let index = store.write(2);
        let expected = Vec::from_iter(is_early.then_some((2, index - 1, Some(index))));
        assert_eq!(notices(&store.advance()), expected);
    }
}

#[test]
fn follower_that_knows_no_notices_learns_of_a_commit_from_a_heartbeat() {
    let mut store = Store::new(Notices::Nothing);
    let index = store.write(2);
    for expected in [index - 1, index] {
        let outgoing = store.advance();
        assert_eq!(notices(&outgoing), []);
        store.deliver(outgoing.packets, &[2]);
        assert_eq!(store.replicas[1].committed(), expected);
    }
}

#[test]
fn single_voter_batches_its_writes_too() {
    let mut leader = Replica::new_store(1, [1].into());
    leader.on_timeout();
    leader.persist();
    leader.propose(Write { key: "a".into(), value: None, precondition: Precondition::Always }.into());
    leader.begin_write();
    Replication::default().take(&mut leader, true, Duration::ZERO);
    assert!(leader.is_committing() && !leader.has_unsent_entries());
}
