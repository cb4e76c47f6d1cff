//! Tests of the exact text output.

use super::{Cause, Fact, Rule, Sight, Span, Standing, Votes, What, Why, WhyError};
use crate::diagnostics::names::Names;
use devts_proto::{Life, NodeId};
use std::time::Duration;

fn n(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn votes(observers: usize, lost: &[u64], never_reached: &[u64], heard: &[u64]) -> Votes {
    let [lost, never_reached, heard] =
        [lost, never_reached, heard].map(|ids| ids.iter().map(|id| n(*id)).collect());
    Votes { observers, lost, never_reached, heard }
}

fn saw(observer: u64, sight: Sight) -> What {
    What::Saw { observer: n(observer), sight, incarnation: 0, cause: None }
}

fn lost(observer: u64, cause: Cause) -> What {
    What::Saw { observer: n(observer), sight: Sight::Lost, incarnation: 0, cause: Some(cause) }
}

fn why(state: Standing, facts: Vec<(u64, What)>) -> Why {
    let facts = facts.into_iter().map(|(ms, what)| Fact { ago: Duration::from_millis(ms), what }).collect();
    let address = Some(([10, 0, 0, 4], 7000).into());
    let life = Some(Life { node: n(4), boot: 1 });
    Why { node: n(4), life, address, state, seen: true, cause: None, facts, names: Names::among([]) }
}

#[test]
fn display_prints_the_history_of_a_failed_node() {
    let facts = vec![
        (3_725_000, What::In),
        (65_100, lost(1, Cause::Silent(Duration::from_millis(2_004)))),
        (65_100, What::Suspected(votes(4, &[1], &[], &[2]))),
        (64_600, What::Answered(1)),
        (12_345, saw(2, Sight::Hears)),
        (6_002, lost(1, Cause::Closed)),
        (6_002, saw(2, Sight::Lost)),
        (6_001, saw(3, Sight::NeverReached)),
        (6_000, saw(5, Sight::Out)),
        (4_205, What::Down(Rule::MostLost, votes(4, &[1, 2, 5], &[3], &[]))),
    ];
    let mut why = why(Standing::Down(Duration::from_millis(4_205)), facts);
    why.cause = Some(Cause::Closed);
    let text = why.to_string();
    let expected = "\
n4 at 10.0.0.4:7000 has been down for 4.205 s
     1 h 2 min ago  added to the view
     1 min 5 s ago  n1 has lost it: silent for 2.0 s
     1 min 5 s ago  suspected, and notified: lost by n1 (1 of 4 observers), heard by n2
     1 min 4 s ago  it refuted the suspicion (incarnation 1)
      12.345 s ago  n2 hears it
       6.002 s ago  n1 has lost it: connection closed
       6.002 s ago  n2 has lost it
       6.001 s ago  n3 never reached it
       6.000 s ago  n5 has removed it from its view
       4.205 s ago  removed, because most observers lost it: lost by n1, n2, n5 (3 of 4 observers), never reached by n3 (1 of 4 observers), heard by no member
  It closed its connection or refuses new ones. Usually the process has exited: check the end of its log and its exit code.";
    assert_eq!(text, expected);
}

#[test]
fn display_describes_every_membership_state() {
    let left =
        why(Standing::Left(Duration::from_secs(2)), vec![(9_000, What::Replaced), (2_000, What::Left)]);
    assert_eq!(
        left.to_string(),
        "n4 at 10.0.0.4:7000 left 2.000 s ago\n       9.000 s ago  a newer process replaced it\n       \
         2.000 s ago  it left"
    );
    assert_eq!(why(Standing::Member, vec![]).to_string(), "n4 at 10.0.0.4:7000 is in the view");
    assert_eq!(
        why(Standing::Suspected, vec![]).to_string(),
        "n4 at 10.0.0.4:7000 is in the view, and suspected"
    );
    assert_eq!(
        why(Standing::Down(Duration::ZERO), vec![]).to_string(),
        "n4 at 10.0.0.4:7000 has been down for 0.000 s\n  no record of its failure: other members reported \
         it\n  This node had no connection to it: query a member that had one."
    );
    for (state, gone) in [
        (Standing::Down(Duration::ZERO), "was already down"),
        (Standing::Left(Duration::ZERO), "had already left"),
    ] {
        let before = Why { seen: false, ..why(state, vec![]) }.to_string();
        assert!(before.contains(&format!("{gone} when this node joined, 0.000 s ago")), "{before}");
    }
    let back = why(Standing::Down(Duration::ZERO), vec![(0, What::Waits(Duration::from_secs(60)))]);
    assert!(back.to_string().ends_with("readmitted if it stays so for 60s"), "{back}");
    let mut unknown = why(Standing::Unknown, vec![]);
    unknown.address = None;
    assert_eq!(unknown.to_string(), "n4 is unknown to this node: it never was a member, or was forgotten");
    assert!(WhyError::Stopped.to_string().contains("stopped"));
}

#[test]
fn votes_and_durations_are_formatted() {
    let words = |votes: Votes| votes.words(Names::among([]));
    assert_eq!(words(votes(1, &[], &[2], &[])), "never reached by n2 (1 of 1 observer), heard by no member");
    assert_eq!(words(votes(3, &[], &[], &[])), "heard by no member");
    let many: Vec<u64> = (1..=10).collect();
    assert_eq!(
        words(votes(8, &[9], &[], &many)),
        "lost by n9 (1 of 8 observers), heard by n1, n2, n3, n4, n5, n6, n7, n8 and 2 more"
    );
    let span = |seconds| Span(Duration::from_secs(seconds)).to_string();
    assert_eq!([span(59), span(60), span(3600)], ["59.000 s", "1 min 0 s", "1 h 0 min"]);
}
