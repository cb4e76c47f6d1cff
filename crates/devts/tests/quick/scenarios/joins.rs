//! Tests joins with unusual seed addresses, duplicate ids, full clusters and interrupted state transfers.

use super::node::Note;
use super::*;
use devts::{Bytes, Cluster, Context};
use std::collections::BTreeMap;

#[test]
fn a_node_ignores_its_own_address_among_the_seeds() {
    scenario(2, "2m").spare(2).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.at("5s").await.join(3, &["n3", "n1"]);
        s.at("6s").await.join(4, &["n4"]);
        for at in ["10s", "2m"] {
            s.at(at).await.together(1..=3);
            s.together([4]);
        }
        s.play("at 2m kill n4").await; // the final checks require a single cluster
    });
}

/// A cluster at `max_members` rejects another node, without any effect on its members.
#[test]
fn a_full_cluster_is_not_disturbed_by_a_refused_joiner() {
    scenario(4, "2m").with(|config, _| config.engine.max_members = 4).check(async |s| {
        s.never(ALL, Joined, [5]);
        s.every("200ms", |s| s.emit(ALL));
        s.at("10s").await;
        // `Sim` expects all of its nodes to join eventually, so run this node on a separate machine.
        let fifth = Reader(Probe::new(&s.log, 5, 5));
        let machine = s.run.cluster().world().machine("n5");
        let joined = devts::join("n1:4000", fifth).node_id(node::id(5)).runtime(machine).await;
        assert!(matches!(joined, Err(devts::errors::JoinError::Refused { .. })), "{joined:?}");
        s.at("15s").await.together(1..=4);
        s.at("2m").await.together(1..=4);
    });
}

/// A node that returns with the same id on a different machine must appear as one member, not two.
#[test]
fn a_node_that_returns_at_a_new_address_is_one_member() {
    scenario(4, "1m30s").spare(2).allow([Undeliverable]).check(async |s| {
        s.every("200ms", |s| s.emit(ALL));
        s.every("1s", |s| s.all_send());
        s.play("at 10s kill n3").await;
        s.at("12s").await.sees([1, 2, 4], Failed, [3]);
        s.at("15s").await.join_as(5, 3, &["n1"]);
        s.at("17s").await.together([1, 2, 4, 5]);
        s.play("at 1m power off n5").await;
        s.at("1m4s").await.sees([1, 2, 4], Failed, [3]);
        s.at("1m5s").await.join_as(6, 3, &["n1"]);
        s.at("1m7s").await.together([1, 2, 4, 6]);
        s.never(ALL, Failed, ALL);
    });
}

/// One seed address does not resolve and nothing listens on the other. The node starts alone after 10 s and
/// keeps retrying its seeds.
#[test]
#[ignore = "slow"]
fn unreachable_seeds_are_retried_after_starting_alone() {
    scenario(2, "2m").spare(4).twice().check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("200ms", |s| s.emit(ALL));
        s.at("5s").await.join(4, &["nobody", "n3"]);
        s.at("18s").await.together([4]);
        s.at("30s").await.join(3, &["n1"]);
        s.at("40s").await.together(1..=4); // a lone node retries every 5 s
        s.at("45s").await.join(5, &["nobody", "n6", "n1"]); // one reachable seed is enough
        s.at("46s").await.join(6, &["nobody", "n2"]);
        s.at("48s").await.together(1..=6);
        s.at("2m").await.together(1..=6);
    });
}

/// A second process uses n1's id and has n1 as its only seed. n1 refers it to another member, through which
/// it joins after n1 has left.
#[test]
fn a_process_with_the_id_of_its_seed_joins_after_the_seed_leaves() {
    scenario(4, "2m").spare(1).check(async |s| {
        s.every("200ms", |s| s.emit([2, 3, 4]));
        s.at("10s").await.join_as(5, 1, &["n1"]);
        s.at("30s").await.leave(1);
        s.at("36s").await.together(2..=5);
    });
}

/// A running process keeps its id, and other members do not notice a second process with the same id. The
/// second process takes over after the first has left.
#[test]
fn a_process_with_a_duplicate_id_waits_until_the_first_leaves() {
    scenario(4, "2m").spare(1).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.at_most_changes(2, [1, 2, 4]);
        s.every("200ms", |s| s.emit([1, 2, 4]));
        s.at("10s").await.join_as(5, 3, &["n1"]);
        s.at("30s").await.leave(3);
        s.at("33s").await.together([1, 2, 4, 5]);
    });
}

#[test]
#[ignore = "slow"]
fn sixty_three_nodes_join_at_once_through_one_seed() {
    scenario(1, "10s").spare(63).seeds(1).check(async |s| {
        s.never(ALL, Failed, ALL);
        s.every("500ms", |s| s.emit([1]));
        s.at("1s").await;
        (2..=64).for_each(|n| s.join(n, &["n1"]));
        s.at("6s").await.together(1..=64);
    });
}

// ---- snapshots --------------------------------------------------------------------------------------------

/// The number of notes from each incarnation, keyed by node id and boot number.
type Notes = BTreeMap<(u64, u64), u64>;

/// A node with an 8 MiB snapshot.
struct LargeState(Probe, Notes);

#[devts::node("keeper")]
impl Node for LargeState {
    #[on]
    fn note(&mut self, _: Note, cx: &mut Context<Self>) {
        *self.1.entry((cx.origin().node.get(), cx.origin().boot)).or_default() += 1;
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.0.watch(cx);
        Ok(())
    }

    #[snapshot]
    fn snapshot(&self) -> (Notes, Bytes) {
        (self.1.clone(), vec![7; 8 << 20].into())
    }

    #[restore]
    fn restore(&mut self, (notes, padding): (Notes, Bytes)) {
        assert!(padding == vec![7; 8 << 20].into(), "the snapshot is damaged");
        self.1 = notes;
    }
}

/// Makes all nodes update their state continuously, and starts n4's join over a 2 MB/s link.
async fn join_slowly(s: &Scene<LargeState>) {
    s.every("100ms", |s| {
        for node in s.run.running() {
            let emitter = Cluster::clone(&node);
            node.spawn(async move { _ = emitter.emit(Note(Bytes::from_static(b""))).include_self().await });
        }
    });
    s.play("at 10s slow n4 from others latency 5ms rate 2000000").await;
    s.at("11s").await.join(4, &["n1"]);
}

async fn states_become_equal(s: &Scene<LargeState>) {
    s.quiet().await;
    let joiner = s.node(4).with(|state, _| state.1.clone()).await.unwrap();
    for node in s.run.running() {
        assert_eq!(node.with(|state, _| state.1.clone()).await.unwrap(), joiner, "{}", node.id());
    }
}

#[test]
#[ignore = "slow"]
fn a_state_transfer_survives_connection_resets() {
    scenario_of(|probe| LargeState(probe, Notes::new()), 3, "1m").spare(1).twice().check(async |s| {
        s.never(1..=3, Failed, 1..=3);
        join_slowly(&s).await;
        for ms in (11_000..14_000).step_by(400) {
            s.play(&format!("at {ms}ms reset n4 from others")).await;
        }
        s.at("40s").await.together(1..=4);
        states_become_equal(&s).await;
    });
}

/// The joiner must restart the transfer with another donor.
#[test]
#[ignore = "slow"]
fn a_state_transfer_restarts_when_the_donor_dies() {
    scenario_of(|probe| LargeState(probe, Notes::new()), 3, "1m").spare(1).seeds(5).check(async |s| {
        s.never([2, 3], Failed, [2, 3]);
        join_slowly(&s).await;
        s.play("at 13s kill n1").await;
        s.at("14s").await.sees([2, 3], Failed, [1]);
        s.at("40s").await.together(2..=4);
        states_become_equal(&s).await;
    });
}
