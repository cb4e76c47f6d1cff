//! Unit tests that pass messages between replicas by hand.

use super::{Packets, Replica};
use crate::raft::message::{Attestation, Body, Packet};
use crate::storage::map::{Map, Precondition, Write};
use crate::storage::proposal::Proposal;
use crate::storage::record::{Configuration, DurableState, Entry, Position};
use bytes::Bytes;

pub(super) fn write(value: Option<Bytes>) -> Proposal {
    Write { key: "a".into(), value, precondition: Precondition::Always }.into()
}

impl Replica {
    /// Returns all pending packets, as if a write took no time.
    pub(crate) fn persist(&mut self) -> Packets {
        self.begin_write();
        [self.end_write(), self.take_packets(|_| true)].concat()
    }

    pub(crate) fn apply_all(&mut self) {
        let commit = self.take_effects().commit;
        while self.apply_next(commit).is_some() {}
    }

    pub(crate) fn receive_all(&mut self, packets: Packets) {
        packets.into_iter().for_each(|(_, packet)| _ = self.receive(packet).unwrap());
    }
}

/// A snapshot can take so long on a slow link that the follower has moved on to a later term.
#[test]
fn follower_installs_a_snapshot_from_an_earlier_term() {
    let mut leader = Replica::new_store(1, [1].into());
    leader.on_timeout();
    leader.propose(write(Some("1".into()))).expect("the replica is the leader");
    leader.persist();
    leader.apply_all();
    let map = leader.snapshot().expect("the leader has applied the write");
    let mut follower = Replica::new_store(2, [1].into());
    let vote = Body::RequestVote { last: Position { term: 8, index: 9 } };
    follower.receive(Packet { term: 9, body: vote, ..map }).unwrap();
    assert_eq!((follower.term(), follower.receive(map).unwrap().is_some()), (9, true));
    assert_eq!(follower.map().get("a").expect("the key was written").value, "1");
}

/// Under continuous writes no follower ever has all entries, so every response could trigger another append.
#[test]
fn messages_in_flight_stay_bounded_under_continuous_writes() {
    let mut replicas = [1, 2, 3].map(|id| Replica::new_store(id, [1, 2, 3].into()));
    replicas[0].on_timeout();
    let mut packets = Vec::new();
    let mut most = 0;
    for _ in 0..100 {
        replicas[0].propose(write(Some("1".into())));
        for (to, packet) in std::mem::take(&mut packets) {
            replicas[to as usize - 1].receive(packet).unwrap();
        }
        for replica in &mut replicas {
            packets.extend(replica.persist());
            replica.apply_all();
        }
        most = most.max(packets.len());
    }
    assert!(replicas[2].applied() > 80, "{} entries are applied", replicas[2].applied());
    assert!(most <= 8, "{most} messages were in flight at once");
}

/// Returns a leader and a follower of two voters, with equal logs and no pending output.
fn settled_pair() -> (Replica, Replica) {
    let mut leader = Replica::new_store(1, [1, 2].into());
    let mut follower = Replica::new_store(2, [1, 2].into());
    leader.on_timeout();
    while leader.committed() == 0 {
        deliver(&mut leader, &mut follower);
        deliver(&mut follower, &mut leader);
    }
    (leader, follower)
}

fn deliver(from: &mut Replica, to: &mut Replica) {
    to.receive_all(from.persist());
}

/// Appends a write, and returns its broadcast.
fn broadcast_write(leader: &mut Replica) -> Packet {
    leader.propose(write(Some("1".into())));
    leader.persist().remove(0).1
}

#[test]
fn entries_in_flight_are_not_retransmitted() {
    let (mut leader, mut follower) = settled_pair();
    for packet in [(); 3].map(|()| broadcast_write(&mut leader)) {
        follower.receive(packet).unwrap();
        deliver(&mut follower, &mut leader);
        assert!(leader.persist().is_empty());
    }
    assert_eq!(leader.committed(), leader.last().index);
}

#[test]
fn append_that_waits_for_a_write_carries_the_commit_index_of_that_write() {
    let (mut leader, mut follower) = settled_pair();
    follower.receive(broadcast_write(&mut leader)).unwrap();
    let acknowledged = leader.last().index;
    leader.propose(write(None));
    deliver(&mut follower, &mut leader);
    follower.receive(leader.persist().remove(0).1).unwrap();
    assert_eq!((follower.committed(), follower.last().index), (acknowledged, acknowledged + 1));
}

/// The later message is another broadcast of entries, or a heartbeat if the last broadcast was lost.
#[test]
fn lost_entries_are_retransmitted_after_the_response_to_any_later_message() {
    for lost in 0..3 {
        let (mut leader, mut follower) = settled_pair();
        let mut packets = Vec::from([(); 3].map(|()| broadcast_write(&mut leader)));
        leader.on_timeout();
        packets.push(leader.persist().remove(0).1);
        packets.remove(lost);
        for packet in packets.into_iter().take(lost + 1) {
            follower.receive(packet).unwrap();
            deliver(&mut follower, &mut leader);
        }
        deliver(&mut leader, &mut follower);
        assert_eq!(follower.last(), leader.last(), "broadcast {lost} was lost");
    }
}

/// While a follower's disk hangs, incoming entries must not fill its memory.
#[test]
fn follower_drops_appends_while_its_disk_is_behind() {
    let mut leader = Replica::new_store(1, [1, 2, 3].into());
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let mut exchange = |follower: &mut Replica, is_stored: bool| {
        let value = Some(vec![0; 1 << 20].into());
        leader.propose(write(value));
        leader.on_timeout();
        for (_, packet) in leader.persist().into_iter().filter(|(to, _)| *to == 2) {
            follower.receive(packet).unwrap();
        }
        if is_stored {
            for (_, packet) in follower.persist() {
                leader.receive(packet).unwrap();
            }
        }
        leader.committed()
    };
    while exchange(&mut follower, true) == 0 {}
    let before = exchange(&mut follower, true);
    (0..50).for_each(|_| _ = exchange(&mut follower, false));
    let waiting = follower.pending.records.encoded.len();
    assert!(waiting < 10 << 20, "{waiting} bytes wait for the disk");
    assert!(waiting > 1 << 20);
    while exchange(&mut follower, true) < before + 50 {}
}

/// The leader broadcasts new entries to a follower until it learns that the follower is lagging.
#[test]
fn entries_after_a_gap_are_not_buffered() {
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let entries = vec![Entry::Proposal(write(Some("1".into())))];
    let body =
        Body::AppendEntries { after: Position { term: 1, index: 100 }, entries, commit: 100, round: 1 };
    follower.receive(Packet { store_id: follower.store_id(), from: 1, term: 1, body }).unwrap();
    assert_eq!(follower.proposals.bytes(), 0);
}

/// An append can arrive after a snapshot that already covers its entries.
#[test]
fn entries_covered_by_a_snapshot_are_dropped() {
    let mut follower = Replica::new_store(2, [1, 2, 3].into());
    let packet = |body| Packet {
        store_id: Replica::new_store(2, [1, 2, 3].into()).store_id(),
        from: 1,
        term: 1,
        body,
    };
    let at = Position { term: 1, index: 10_000 };
    let voters = follower.voters();
    follower.receive(packet(Body::InstallSnapshot { at, voters, map: Map::default() })).unwrap();
    let entries = vec![Entry::Proposal(write(None)); 9000];
    let after = Position { term: 1, index: 1 };
    follower.receive(packet(Body::AppendEntries { after, entries, commit: 1, round: 1 })).unwrap();
    follower.trim_log(0, 0, None);
    assert_eq!(follower.proposals.bytes(), 0);
}

/// A node sends nothing while its disk hangs. Its pending output must not fill its memory.
#[test]
fn pending_output_is_bounded_while_the_disk_hangs() {
    let mut leader = Replica::new_store(1, [1, 2, 3].into());
    leader.on_timeout();
    let vote = leader.persist().remove(0).1;
    leader.receive(Packet { from: 2, body: Body::RequestVoteResponse { granted: true }, ..vote }).unwrap();
    assert!(leader.is_leader());
    let mut candidate = Replica::new_store(2, [1, 2, 3].into());
    for _ in 0..20_000 {
        leader.on_timeout();
        leader.begin_round();
        candidate.on_timeout();
    }
    for mut replica in [leader, candidate] {
        let records = replica.begin_write();
        let packets = [replica.end_write(), replica.take_packets(|_| true)].concat();
        assert!(packets.len() < 5000, "{} packets wait for the disk", packets.len());
        assert!(records.encoded.len() < 1 << 20, "{} bytes wait for the disk", records.encoded.len());
    }
}

/// Heartbeat responses do not wait for the disk. They must report the whole durable log, or the leader would
/// assume data loss.
#[test]
fn data_loss_is_detected_for_a_truncated_log_but_not_for_a_slow_disk() {
    let (mut leader, mut follower) = settled_pair();
    leader.propose(write(Some("1".into()))).expect("the replica is the leader");
    deliver(&mut leader, &mut follower);
    follower.begin_write();
    leader.receive(follower.response_during_write().unwrap().1).unwrap();
    let round = leader.begin_round();
    deliver(&mut leader, &mut follower);
    leader.receive(follower.response_during_write().unwrap().1).unwrap();
    assert!(leader.confirmed_round() >= round);
    assert!(leader.take_effects().lost_data.is_empty());

    let mut older = Replica::new_store(2, [1, 2].into());
    leader.begin_round();
    deliver(&mut leader, &mut older);
    deliver(&mut older, &mut leader);
    assert_eq!(leader.take_effects().lost_data, [2].into());
}

#[test]
fn leader_sends_entries_during_its_write_and_follower_responds_after_its_own() {
    let (mut leader, mut follower) = settled_pair();
    leader.propose(write(None));
    leader.begin_write();
    follower.receive_all(leader.take_packets(|_| true));
    leader.propose(write(None));
    follower.receive_all(leader.take_packets(|_| true));
    assert_eq!(follower.last(), leader.last());

    follower.begin_write();
    assert_eq!((follower.take_packets(|_| true).len(), follower.end_write().len()), (0, 1));
}

#[test]
fn early_acknowledgement_counts_as_far_as_the_leader_has_written() {
    let (mut leader, mut follower) = settled_pair();
    let first = leader.propose(write(None)).unwrap().index;
    leader.begin_write();
    leader.propose(write(None));
    follower.receive_all(leader.take_packets(|_| true));
    deliver(&mut follower, &mut leader);
    assert_eq!(leader.committed(), first - 1);
    leader.end_write();
    assert_eq!(leader.committed(), first);
    assert!(leader.persist().is_empty(), "entries were sent again");
    assert_eq!(leader.committed(), first + 1);
}

#[test]
fn joint_configuration_ends_only_after_the_leaders_write() {
    let (mut leader, mut follower) = settled_pair();
    assert!(leader.propose_config(&Configuration { new_voters: [2].into(), ..leader.voters() }));
    leader.begin_write();
    follower.receive_all(leader.take_packets(|_| true));
    deliver(&mut follower, &mut leader);
    assert!(leader.is_voter(1));
    leader.end_write();
    assert!(!leader.is_voter(1));
}

#[test]
fn echo_during_a_write_confirms_a_round_but_neither_commits_nor_repeats_entries() {
    let (mut leader, mut follower) = settled_pair();
    follower.receive(broadcast_write(&mut leader)).unwrap();
    follower.begin_write();
    let ping = leader.ping().unwrap();
    leader.on_echo(follower.echo(ping).unwrap());
    assert_eq!((leader.confirmed_round(), leader.committed()), (ping.round, leader.last().index - 1));
    assert!(leader.take_packets(|_| true).is_empty());
}

#[test]
fn request_of_a_follower_confirms_a_read_only_in_the_same_term_and_with_both_majorities() {
    let (mut leader, follower) = settled_pair();
    let attestation = follower.attestation().unwrap();
    assert!(leader.is_confirmed_by(attestation));
    for other in [
        Attestation { term: 9, ..attestation },
        Attestation { store_id: 9, ..attestation },
        Attestation { disk: 9, ..attestation },
    ] {
        assert!(!leader.is_confirmed_by(other), "{other:?}");
    }
    assert!(leader.propose_config(&Configuration { new_voters: [1, 3].into(), ..leader.voters() }));
    assert!(
        !leader.is_confirmed_by(attestation)
            && !leader.is_confirmed_by(Attestation { disk: 3, ..attestation })
    );
}

/// The only voter wins its election and commits its entries without any message.
#[test]
fn only_voter_tells_a_learner_of_no_term_and_no_commit_before_its_write() {
    let mut leader = Replica::new_store(1, [1].into());
    let mut learner = Replica::new_store(2, [1].into());
    leader.on_timeout();
    assert!(leader.propose_config(&Configuration { learners: [2].into(), ..leader.voters() }));
    assert_eq!((leader.take_packets(|_| true).len(), leader.take_effects().commit), (0, 0));
    while learner.last() != leader.last() {
        deliver(&mut leader, &mut learner);
        deliver(&mut learner, &mut leader);
    }
    let entry = leader.propose(write(None)).unwrap();
    leader.begin_write();
    learner.receive_all(leader.take_packets(|_| true));
    assert_eq!((learner.last(), learner.committed()), (entry, entry.index - 1));
    assert_eq!(leader.take_effects().commit, entry.index - 1);
}

#[test]
fn removed_voter_does_not_depose_the_leader() {
    let (mut leader, _) = settled_pair();
    let mut removed = Replica::new_store(3, [1, 2, 3].into());
    (0..5).for_each(|_| removed.on_timeout());
    let (_, request) = removed.persist().pop().unwrap();
    assert!(request.term > leader.term());
    leader.receive(request).unwrap();
    assert!(leader.is_leader());
}

/// A new leader adds the removed voters as learners at once, which must not hold up their stops.
#[test]
fn voters_are_stable_during_a_change_of_learners_only() {
    let (mut leader, _) = settled_pair();
    leader.apply_all();
    assert!(leader.propose_config(&Configuration { learners: [3].into(), ..leader.voters() }));
    assert_eq!((leader.are_voters_stable(), leader.is_config_stable()), (true, false));

    assert!(leader.propose_config(&Configuration { new_voters: [1].into(), ..leader.voters() }));
    assert!(!leader.are_voters_stable());
}

/// Restarts a leader of term 3 that has removed itself, after it had inherited the joint configuration.
fn removed_leader() -> Replica {
    let voters = Configuration { voters: [1, 2, 3].into(), ..Configuration::default() };
    let joint = Configuration { new_voters: [4].into(), ..voters.clone() };
    let last = Configuration { voters: [4].into(), ..Configuration::default() };
    let entries = vec![
        Entry::Term(1),
        Entry::Configuration(joint),
        Entry::Term(3),
        Entry::Proposal(write(None)),
        Entry::Configuration(last),
    ];
    let saved =
        DurableState { founders: [1, 2, 3].into(), term: 3, voters, entries, ..DurableState::default() };
    Replica::restart(1, saved.into(), 0)
}

/// The log of term 2 is more recent than the joint configuration, and yet does not have it.
#[test]
fn removed_leader_votes_for_exactly_the_candidates_that_have_its_committed_entries() {
    for (term, index, is_granted) in [(1, 2, false), (2, 2, false), (3, 3, true), (3, 4, true)] {
        let mut removed = removed_leader();
        let body = Body::RequestVote { last: Position { term, index } };
        removed.receive(Packet { store_id: removed.store_id(), from: 2, term: 70, body }).unwrap();
        let is_vote =
            |(_, packet): &(_, Packet)| matches!(packet.body, Body::RequestVoteResponse { granted: true });
        assert_eq!(removed.persist().iter().any(is_vote), is_granted, "a log up to {term}/{index}");
    }
}
