//! Tests the `why` example, and compares its output with the troubleshooting page.

use crate::member::Member;
use crate::process::{free_address, program};
use devts_harness::run;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn why_example_explains_each_membership_change() {
    let output = run(&mut Command::new(program("why"))).unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}");
    for part in ["has been down for", "has lost it", "heard by no member", "it refuted the suspicion"] {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

/// The manual must show the real wording. Timestamps and the order of simultaneous entries may differ.
#[test]
fn why_output_in_the_manual_matches_the_example() {
    let output = run(&mut Command::new(program("why"))).unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let page = include_str!("../../../../../docs/troubleshooting.md");
    let fact = |line: &str| {
        let what = line.split_once(" ago  ").map(|(_, what)| what).or_else(|| line.strip_prefix("  It "));
        what.map(str::to_string)
    };
    let facts = |text: &str| -> BTreeSet<String> { text.lines().filter_map(fact).collect() };
    let printed = facts(&printed);
    let shown = facts(page);
    let missing: Vec<&String> = shown.difference(&printed).collect();
    assert!(shown.len() > 5 && missing.is_empty(), "not printed by the example: {missing:?}");
}

/// A killed process and a suspended one look the same in the view. `why` distinguishes them on every other
/// member.
#[test]
fn why_distinguishes_a_killed_process_from_a_frozen_one() {
    let mut killed = Member::start(1, &[], &free_address(), "1"); // no node listens there
    let seed = killed.address.clone();
    let mut others: Vec<Member> = (2..=4).map(|id| Member::start(id, &[], &free_address(), &seed)).collect();
    others.iter_mut().for_each(|member| member.wait_all(4));
    let frozen = others.pop().unwrap();
    // A member enters the view through gossip, possibly before there is a connection to lose.
    for member in &mut others {
        member.ask(&killed);
        member.ask(&frozen);
    }
    killed.process.kill();
    frozen.process.signal("STOP");
    for member in &mut others {
        for (gone, cause, advice) in [
            (&killed, "connection closed", "Usually the process has exited"),
            (&frozen, "silent for 2.", "Usually the process is frozen"),
        ] {
            member.wait_failed(gone);
            member.process.type_line(&format!("why {}", gone.id));
            member.process.wait_out(&format!("n{} has lost it: {cause}", member.id));
            member.process.wait_out(advice);
        }
    }
}
