//! Implements the `plans` fuzz target in `crates/dev/fuzz`, and keeps regression inputs for it.
#![allow(unreachable_pub, reason = "the fuzz target is in another crate")]

use devts_sim::Plan;

const MACHINES: usize = 9;

/// Parses the input as a plan, and checks that a valid plan survives a round trip through text.
pub fn play(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    match Plan::parse(&text, MACHINES) {
        Ok(plan) => {
            assert_eq!(plan.check(MACHINES), Ok(()), "{text}");
            assert_eq!(Plan::parse(&plan.to_string(), MACHINES).as_ref(), Ok(&plan), "{text}");
            assert!(plan.ends() >= plan.steps.last().map_or_else(Default::default, |step| step.at));
            _ = plan.left().to_string();
        }
        Err(error) => assert!(error.to_string().contains(error.text.trim()) && error.line > 0, "{text}"),
    }
}

#[test]
fn fuzz_regression_inputs_are_parsed_or_rejected() {
    play(b"at 1s cut ring\nat 2s heal");
    play(b"nodes 3\nlasts 1m\nat 1s kill n3\nby 10s n1 sees n3 failed");
    play(b"at 1s\xFF");
    play("\u{feff}\n\nAT 1.5S KILL N10".as_bytes());
}
