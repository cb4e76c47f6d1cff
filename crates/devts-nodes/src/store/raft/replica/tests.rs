//! Replicas that exchange messages by hand.

use super::{Output, Replica};
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::map::{Map, Only, Write};
use crate::store::storage::record::{Entry, Position};

/// A map takes long on a slow link. Meanwhile the follower may have asked for votes.
#[test]
fn a_follower_takes_the_map_of_an_earlier_leader() {
    let mut leader = Replica::new_store(1, [1].into());
    leader.time_is_up();
    leader.propose(Write { key: "a".into(), value: Some("1".into()), only: Only::Always }).expect("it leads");
    let commit = leader.take_output().commit;
    while leader.apply_next(commit).is_some() {}
    let map = leader.snapshot().expect("it has applied the write");
    let mut follower = Replica::new_store(2, [1].into());
    let vote = Body::Vote { last: Position { term: 8, index: 9 } };
    follower.receive(Packet { term: 9, body: vote, ..map }).unwrap();
    assert_eq!((follower.term(), follower.receive(map).unwrap().is_some()), (9, true));
    assert_eq!(follower.map().get("a").expect("it was written").value, "1");
}

/// While writes go on, no follower ever has all entries, so it asks for more with each answer.
#[test]
fn messages_do_not_multiply_while_writes_go_on() {
    let mut replicas = [1, 2, 3].map(|id| Replica::new_store(id, [1, 2, 3].into()));
    replicas[0].time_is_up();
    let (mut packets, mut most) = (Vec::new(), 0);
    for _ in 0..100 {
        replicas[0].propose(Write { key: "a".into(), value: Some("1".into()), only: Only::Always });
        for (to, packet) in std::mem::take(&mut packets) {
            replicas[to as usize - 1].receive(packet).unwrap();
        }
        for replica in &mut replicas {
            let output = replica.take_output();
            while replica.apply_next(output.commit).is_some() {}
            packets.extend(output.packets);
        }
        most = most.max(packets.len());
    }
    assert!(replicas[2].applied() > 80, "{} entries are applied", replicas[2].applied());
    assert!(most <= 8, "{most} messages are on their way at once");
}

/// The disk of a follower hangs. What it gets meanwhile must not fill its memory.
#[test]
fn a_follower_takes_no_more_than_its_disk_can_write() {
    let mut leader = Replica::new_store(1, [1, 2, 3].into());
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let mut exchange = |follower: &mut Replica, is_stored: bool| {
        let value = Some(vec![0; 1 << 20].into());
        leader.propose(Write { key: "a".into(), value, only: Only::Always });
        leader.time_is_up();
        for (_, packet) in leader.take_output().packets.into_iter().filter(|(to, _)| *to == 2) {
            follower.receive(packet).unwrap();
        }
        if is_stored {
            for (_, packet) in follower.take_output().packets {
                leader.receive(packet).unwrap();
            }
        }
        leader.committed()
    };
    while exchange(&mut follower, true) == 0 {}
    let before = exchange(&mut follower, true);
    (0..50).for_each(|_| _ = exchange(&mut follower, false));
    let waiting = follower.output.records.len();
    assert!(waiting < 10 << 20, "{waiting} bytes wait for the disk");
    assert!(waiting > 1 << 20);
    while exchange(&mut follower, true) < before + 50 {}
}

/// A follower gets each new entry, also while it waits for the map.
#[test]
fn entries_that_do_not_continue_the_log_are_not_kept() {
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let entries = vec![Entry::Write(Write { key: "a".into(), value: Some("1".into()), only: Only::Always })];
    let body = Body::Append { after: Position { term: 1, index: 100 }, entries, commit: 100, round: 1 };
    follower.receive(Packet { store_id: follower.store_id(), from: 1, term: 1, body }).unwrap();
    assert_eq!(follower.writes.bytes(), 0);
}

/// The entries of a new leader are on their way while the follower takes the map of an earlier one.
#[test]
fn entries_before_the_start_of_the_log_are_forgotten() {
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let packet = |body| Packet {
        store_id: Replica::new_store(2, [1, 2, 3].into()).store_id(),
        from: 1,
        term: 1,
        body,
    };
    let (at, voters) = (Position { term: 1, index: 10_000 }, follower.voters());
    follower.receive(packet(Body::Snapshot { at, voters, map: Map::default() })).unwrap();
    let entries = vec![Entry::Write(Write { key: "a".into(), value: None, only: Only::Always }); 9000];
    let after = Position { term: 1, index: 1 };
    follower.receive(packet(Body::Append { after, entries, commit: 1, round: 1 })).unwrap();
    follower.shorten(0, 0, |_| true);
    assert_eq!(follower.writes.bytes(), 0);
}

/// Nothing leaves a node whose disk hangs. What it has to say must not fill its memory.
#[test]
fn a_hanging_disk_bounds_what_waits_for_it() {
    let mut leader = Replica::new_store(1, [1, 2, 3].into());
    leader.time_is_up();
    let vote = leader.take_output().packets.remove(0).1;
    leader.receive(Packet { from: 2, body: Body::Voted { granted: true }, ..vote }).unwrap();
    assert!(leader.is_leader());
    let mut candidate = Replica::new_store(2, [1, 2, 3].into());
    for _ in 0..20_000 {
        leader.time_is_up();
        leader.begin_round();
        candidate.time_is_up();
    }
    for mut replica in [leader, candidate] {
        let Output { packets, records, .. } = replica.take_output();
        assert!(packets.len() < 5000, "{} packets wait for the disk", packets.len());
        assert!(records.len() < 1 << 20, "{} bytes wait for the disk", records.len());
    }
}

/// Answers to heartbeats do not wait for the disk. They name all that it has, or the leader would send that again.
#[test]
fn a_slow_disk_has_lost_nothing_and_a_shorter_log_has() {
    let mut leader = Replica::new_store(1, [1, 2].into());
    let mut follower = Replica::new_store(2, [1, 2].into());
    let deliver = |from: &mut Replica, to: &mut Replica| {
        from.take_output().packets.into_iter().for_each(|(_, packet)| _ = to.receive(packet).unwrap());
    };
    leader.time_is_up();
    while leader.committed() == 0 {
        deliver(&mut leader, &mut follower);
        deliver(&mut follower, &mut leader);
    }
    leader.propose(Write { key: "a".into(), value: Some("1".into()), only: Only::Always }).expect("it leads");
    deliver(&mut leader, &mut follower);
    let _being_stored = follower.take_output();
    for (_, packet) in follower.heartbeat_during_write() {
        leader.receive(packet).unwrap();
    }
    let (round, _) = leader.begin_round();
    deliver(&mut leader, &mut follower);
    let answers = follower.heartbeat_during_write();
    assert_eq!(answers.len(), 1);
    for (_, packet) in answers {
        leader.receive(packet).unwrap();
    }
    assert!(leader.confirmed_round() >= round);
    assert!(leader.take_output().losers.is_empty());

    let mut older = Replica::new_store(2, [1, 2].into());
    leader.begin_round();
    deliver(&mut leader, &mut older);
    deliver(&mut older, &mut leader);
    assert_eq!(leader.take_output().losers, [2].into());
}
