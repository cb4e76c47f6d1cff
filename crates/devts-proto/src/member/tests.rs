//! Tests the rules for merging membership claims, and that the result is independent of their order.

use super::departed::MIN_REMEMBERED;
use super::*;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use proptest::prelude::*;

fn claim(node: u64, boot: u64, incarnation: u32, revision: u32) -> Claim {
    Claim {
        life: Life { node: NodeId::new(node).unwrap(), boot },
        incarnation,
        revision,
        left: false,
        ready: true,
        address: "127.0.0.1:1".parse().unwrap(),
        kind: String::from("test"),
        info: Bytes::new(),
    }
}

fn members() -> Members {
    Members::new(claim(100, 1, 0, 0), 4)
}

#[test]
fn higher_boot_number_replaces_the_older_process() {
    let mut members = members();
    assert_eq!(members.merge(&claim(1, 5, 0, 0), Instant::ZERO), ClaimEffect::Joined);
    assert_eq!(members.merge(&claim(1, 4, 9, 9), Instant::ZERO), ClaimEffect::Unchanged);
    assert_eq!(
        members.merge(&claim(1, 6, 0, 0), Instant::ZERO),
        ClaimEffect::Replaced(claim(1, 5, 0, 0), State::Alive)
    );
    assert_eq!(members.count(), 2);
}

#[test]
fn failed_process_can_rejoin() {
    let mut members = members();
    members.merge(&claim(1, 5, 0, 0), Instant::ZERO);
    assert!(members.fail(claim(1, 5, 0, 0).life.node, Instant::ZERO).is_some());
    assert_eq!(members.count(), 1);
    // Only a higher incarnation number proves that the member is alive.
    assert_eq!(members.merge(&claim(1, 5, 0, 1), Instant::ZERO), ClaimEffect::Unchanged);
    assert_eq!(members.merge(&claim(1, 5, 1, 1), Instant::ZERO), ClaimEffect::RefutedRemoval);
    assert!(members.rejoin(claim(1, 5, 0, 0).life).is_some());
    assert_eq!(members.count(), 2);
}

#[test]
fn full_cluster_accepts_only_restarts_of_its_members() {
    let mut members = members();
    for node in 1..=3 {
        assert_eq!(members.merge(&claim(node, 1, 0, 0), Instant::ZERO), ClaimEffect::Joined);
    }
    assert_eq!(members.merge(&claim(4, 1, 0, 0), Instant::ZERO), ClaimEffect::ClusterFull);
    assert_eq!(
        members.merge(&claim(3, 2, u32::MAX, 0), Instant::ZERO),
        ClaimEffect::Replaced(claim(3, 1, 0, 0), State::Alive)
    );
    assert!(members.refute(u32::MAX));
    // The incarnation number saturates instead of wrapping.
    assert_eq!(members.me().incarnation, u32::MAX);
}

/// This node cannot know how long a member that failed before the join had been running, so it assumes a long
/// membership.
#[test]
fn short_lived_members_are_forgotten_before_members_that_failed_before_the_join() {
    let at = |minutes| Instant::from_origin(Duration::from_secs(60 * minutes));
    let mut members = Members::new(claim(1000, 1, 0, 0), 2000);
    // The process with the lowest boot number has been running the longest.
    let cut_off = claim(MIN_REMEMBERED as u64, 1, 0, 0);
    for node in 1..cut_off.life.node.get() {
        members.remember(&claim(node, 1000 + node, 0, 0), at(0), Duration::ZERO);
    }
    assert!(members.remember(&cut_off, at(0), Duration::ZERO));
    for node in 101..400 {
        let worker = claim(node, 2000, 0, 0);
        members.merge(&worker, at(node));
        members.fail(worker.life.node, at(node + 1));
        members.forget(at(node + 2), Duration::from_hours(24));
    }
    assert!(members.get(cut_off.life.node).is_some());
    assert_eq!(members.known().count(), MIN_REMEMBERED);
}

proptest! {
    #[test]
    fn the_newest_claim_wins_in_any_order(mut numbers in proptest::collection::vec((1u64..4, 0u64..3, 0u32..3, 0u32..3), 1..20), seed in any::<u64>()) {
        let learn = |numbers: &[(u64, u64, u32, u32)]| {
            let mut members = members();
            for &(node, boot, incarnation, revision) in numbers {
                members.merge(&claim(node, boot, incarnation, revision), Instant::ZERO);
            }
            members.others().cloned().collect::<Vec<_>>()
        };
        let first = learn(&numbers);
        let mut rng = crate::rng::Rng::new(seed);
        for i in (1..numbers.len()).rev() {
            numbers.swap(i, rng.below(i as u64 + 1) as usize);
        }
        let again: Vec<_> = numbers.iter().chain(&numbers).copied().collect();
        prop_assert_eq!(first, learn(&again));
    }
}
