//! Tests how a roster changes. A census is written as one character per node, starting with node 1.

use super::{Census, MAX_FORMER, Presence, Roster};
use devts_proto::{Instant, NodeId};
use std::time::Duration;

fn at(seconds: u64) -> Instant {
    Instant::from_origin(Duration::from_secs(seconds))
}

/// `r` is running, `f` has failed, `l` has left, and `-` is unknown. A capital letter means that the other
/// nodes have not been heard from since.
fn census(nodes: &str, expected: usize) -> Census {
    let presence = |letter| match letter {
        'r' => Some(Presence::Running(at(1))),
        'R' => Some(Presence::Running(at(3))),
        'f' => Some(Presence::Failed(at(1))),
        'F' => Some(Presence::Failed(at(3))),
        'l' => Some(Presence::Left),
        _ => None,
    };
    let nodes =
        (1..).zip(nodes.chars()).filter_map(|(id, letter)| Some((NodeId::new(id)?, presence(letter)?)));
    Census { nodes: nodes.collect(), confirmed_at: at(2), expected, may_start_alone: false }
}

fn revise(roster: Roster, census: &Census) -> Roster {
    roster.revised(census, Duration::ZERO).unwrap_or(roster)
}

fn after(steps: &[&str], expected: usize) -> Roster {
    steps.iter().fold(Roster::default(), |roster, nodes| revise(roster, &census(nodes, expected)))
}

fn members(roster: &Roster) -> Vec<u64> {
    roster.members.iter().map(|node| node.get()).collect()
}

#[test]
fn members_follow_the_changes_that_a_majority_sees() {
    for (why, steps, expected) in [
        ("a failure is no departure", &["rrr", "rrf", "rr-"][..], &[1, 2, 3][..]),
        ("departures", &["rrr", "rll"], &[1]),
        ("a return replaces no member", &["rrr", "lrf", "rrf"], &[1, 2, 3]),
        ("a replacement", &["rrr", "rrfr"], &[1, 2, 4]),
        ("a replacement in a kind of two", &["rr", "rrR", "rfr"], &[1, 3]),
        ("a replaced node returns", &["rrr", "rrfr", "rrrr"], &[1, 2, 3, 4]),
        ("more nodes than are expected", &["rrrrr"], &[1, 2, 3, 4, 5]),
        ("failures beyond the expected number", &["rrrrr", "rrrff", "rrfff"], &[1, 2, 3]),
    ] {
        assert_eq!(members(&after(steps, 3)), expected, "{why}");
    }
}

#[test]
fn minority_changes_nothing() {
    for (before, later) in [("rrr", "rffrr"), ("rrr", "r--rr"), ("rrrr", "rlff"), ("rrrrr", "rrlff")] {
        assert_eq!(after(&[before], 3).revised(&census(later, 3), Duration::ZERO), None, "{later}");
    }
}

#[test]
fn changes_wait_until_the_view_is_confirmed() {
    for (before, later) in [("rrr", "rrrRR"), ("rrrrr", "rrrFF"), ("", "RR")] {
        assert_eq!(after(&[before], 3).revised(&census(later, 3), Duration::ZERO), None, "{later}");
    }
}

#[test]
fn node_that_may_start_alone_gives_up_the_missing_members_only_without_a_majority() {
    for (nodes, expected) in [("rf-", &[1][..]), ("rrf", &[1, 2, 3])] {
        let census = Census { may_start_alone: true, ..census(nodes, 3) };
        assert_eq!(members(&revise(after(&["rrr"], 3), &census)), expected);
    }
}

#[test]
fn suspended_roster_yields_only_unknown_members_and_only_to_a_majority_of_the_expected_nodes() {
    let mut roster = after(&["rrrrr"], 3);
    roster.suspend();
    assert!(roster < after(&["rrrrr"], 3), "the copy of a running node wins");
    assert_eq!(members(&revise(roster.clone(), &census("rr---", 3))), [1, 2]);
    assert_eq!(roster.revised(&census("rrfff", 3), Duration::ZERO), None);
    assert_eq!(roster.revised(&census("r----", 3), Duration::ZERO), None);
    assert_eq!(roster.revised(&census("r----r", 3), Duration::ZERO), None, "a new node does not count");
}

#[test]
fn later_version_is_greater_even_if_it_started_afresh_or_the_clock_went_back() {
    let old = Roster::default().revised(&census("rrr", 3), Duration::from_secs(10)).unwrap();
    let fresh = Roster::default().revised(&census("---r", 3), Duration::from_secs(20)).unwrap();
    assert!(fresh > old);
    assert!(revise(fresh.clone(), &census("r--r", 3)) > fresh);
}

#[test]
fn former_members_are_bounded() {
    let roster = after(&[&"r".repeat(200), &format!("r{}", "l".repeat(199))], 3);
    assert_eq!((roster.len(), roster.former.len()), (1, MAX_FORMER));
}

#[test]
fn text_is_stable() {
    let roster = after(&["r--------rr", "r--------rl"], 3);
    assert_eq!(roster.encode(), "2 1 1,a b");
    assert_eq!(Roster::decode("2 1 1,a b later"), Some(roster));
    assert_eq!(Roster::decode(&Roster::default().encode()), Some(Roster::default()));
    for malformed in ["", "2 1 1", "2 1 0 ", "2 1 x "] {
        assert_eq!(Roster::decode(malformed), None);
    }
}
