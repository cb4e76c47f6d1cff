//! One test for each condition of an early commit. The random test of `raft` checks them together.

use crate::raft::message::{Attestation, Notice};
use crate::raft::replica::Replica;
use crate::raft::replica::tests::write;
use crate::storage::record::{Configuration, DiskId};

/// Returns this many voters and one learner, with equal logs. The first one leads.
fn settled(voters: DiskId) -> Vec<Replica> {
    let mut replicas =
        Vec::from_iter((1..=voters + 1).map(|id| Replica::new_store(id, (1..=voters).collect())));
    replicas[0].on_timeout();
    exchange(&mut replicas);
    let with_learner = Configuration { learners: [voters + 1].into(), ..replicas[0].voters() };
    assert!(replicas[0].propose_config(&with_learner));
    exchange(&mut replicas);
    replicas
}

fn exchange(replicas: &mut [Replica]) {
    for _ in 0..8 {
        for from in 0..replicas.len() {
            for (to, packet) in replicas[from].persist() {
                replicas.get_mut(to as usize - 1).into_iter().for_each(|to| _ = to.receive(packet.clone()));
            }
            replicas[from].apply_all();
        }
    }
}

/// Appends a write, which the leader fsyncs and all others only receive. Returns its index.
fn append(replicas: &mut [Replica]) -> u64 {
    let index = replicas[0].propose(write(None)).unwrap().index;
    for (to, packet) in replicas[0].persist() {
        replicas[to as usize - 1].receive(packet).unwrap();
    }
    index
}

/// Lets a replica take a notice and fsync, and returns its commit index.
fn commit_after_fsync(replica: &mut Replica, notice: Notice, may_vote: bool) -> u64 {
    replica.on_notice(notice);
    replica.persist();
    replica.commit_early(may_vote);
    replica.committed()
}

#[test]
fn follower_commits_once_it_and_the_leader_have_fsynced() {
    let mut replicas = settled(3);
    let index = append(&mut replicas);
    let notice = replicas[0].notice_for(2, true).unwrap();
    replicas[1].on_notice(notice);
    replicas[1].commit_early(true);
    assert_eq!(replicas[1].committed(), index - 1);
    assert_eq!(commit_after_fsync(&mut replicas[1], notice, true), index);

    replicas[0].commit_early(true);
    assert_eq!((replicas[0].committed(), replicas[0].read_index()), (index - 1, index));
}

#[test]
fn leader_announces_nothing_that_it_is_still_writing() {
    let mut replicas = settled(3);
    let index = append(&mut replicas);
    replicas[0].propose(write(None));
    replicas[0].begin_write();
    assert_eq!(replicas[0].notice_for(2, true).unwrap().durable, Some(index));
}

#[test]
fn leader_announces_only_to_a_follower_with_which_it_is_a_quorum() {
    for (voters, follower) in [(5, 2), (3, 4)] {
        let mut replicas = settled(voters);
        append(&mut replicas);
        assert_eq!(replicas[0].notice_for(follower, true).unwrap().durable, None);
    }
}

#[test]
fn leader_announces_nothing_during_a_change_of_voters() {
    let mut replicas = settled(3);
    let joint = Configuration { voters: [1, 2, 3].into(), new_voters: [1, 2, 4].into(), learners: [].into() };
    assert!(replicas[0].propose_config(&joint));
    append(&mut replicas);
    assert_eq!(replicas[0].notice_for(2, true).unwrap().durable, None);
}

#[test]
fn learner_and_abstaining_voter_do_not_commit_early() {
    let mut replicas = settled(3);
    let index = append(&mut replicas);
    let notice = replicas[0].notice_for(2, true).unwrap();
    assert_eq!(commit_after_fsync(&mut replicas[1], notice, false), index - 1);
    assert_eq!(commit_after_fsync(&mut replicas[3], notice, true), index - 1);
}

/// The next leader has put another entry at the announced index, and may not have fsynced it.
#[test]
fn notice_is_void_in_a_later_term() {
    let mut replicas = settled(3);
    let index = replicas[0].propose(write(None)).unwrap().index;
    replicas[0].persist();
    let notice = replicas[0].notice_for(2, true).unwrap();
    replicas[1].on_notice(notice);

    replicas[2].on_timeout();
    for _ in 0..2 {
        let packets = replicas[2].persist().into_iter().filter(|(to, _)| *to == 2).collect();
        replicas[1].receive_all(packets);
        let responses = replicas[1].persist();
        replicas[2].receive_all(responses);
    }
    assert_eq!(replicas[1].last().index, index);
    let late = Notice { committed: index, ..notice };
    assert!(commit_after_fsync(&mut replicas[1], late, true) < index);
}

/// The follower has heard of the term, and still has an entry that its leader has replaced.
#[test]
fn entry_of_an_earlier_term_is_not_committed_by_a_notice() {
    let mut replicas = settled(3);
    let index = append(&mut replicas);
    let term = replicas[0].term() + 1;
    let leader = Attestation { disk: 3, term, ..replicas[0].attestation().unwrap() };
    replicas[1].adopt_term(term, 3);
    let notice = Notice { leader, committed: index, durable: Some(index) };
    assert_eq!(commit_after_fsync(&mut replicas[1], notice, true), index - 1);
}
