//! Starts fifty processes at once.
//!
//! They use all of the CPU for seconds, which would starve the nodes of other tests until their peers report
//! them as failed. Cargo runs test binaries one after another, so this test has a binary of its own.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(dead_code, reason = "the end-to-end tests use the rest of these modules")]

#[path = "end_to_end/member.rs"]
mod member;
#[path = "end_to_end/process.rs"]
mod process;

use member::{Member, timed};
use process::free_address;
use std::thread;

/// As after a power failure, all processes join at the same time through the only running node.
#[test]
fn fifty_processes_that_start_at_once_form_one_cluster() {
    let mut members = vec![Member::start(1, &[], &free_address(), "1")];
    let seed = members[0].address.clone();
    timed("fifty started at once, each sees all", "5 s", || {
        let start = |id| Member::start(id, &[], &free_address(), &seed);
        let started: Vec<Member> = thread::scope(|scope| {
            let starts: Vec<_> = (2..=50).map(|id| scope.spawn(move || start(id))).collect();
            starts.into_iter().map(|started| started.join().unwrap()).collect()
        });
        members.extend(started);
        members.iter_mut().for_each(|member| member.wait_all(50));
    });
    assert!(
        members.iter().all(|member| member.failures().is_empty()),
        "a member was reported as failed during the start"
    );
}
