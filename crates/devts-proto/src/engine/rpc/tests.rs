//! Unit tests of calls, without the rest of the engine.

use super::*;
use crate::config::Config;
use crate::engine::env::linked::{life, link};

fn request(in_turn: bool) -> RequestArgs<'static> {
    RequestArgs { in_turn, ..RequestArgs::new(0, b"event", Duration::from_secs(1)) }
}

fn reply(env: &mut Env) -> Option<Output> {
    env.out.retain(|output| !matches!(output, Output::Write(_)));
    env.out.pop_front()
}

#[test]
fn only_members_can_be_called() {
    let mut env = Env::linked_to(1, Config::default());
    let mut rpc = Rpc::default();
    assert_eq!(rpc.request(&mut env, life(3).node, request(false), false), Err(CallError::NotMember));
    assert!(rpc.request(&mut env, life(2).node, request(false), false).is_ok());
}

#[test]
fn unsent_request_times_out_as_unreachable() {
    let mut env = Env::linked_to(1, Config::default());
    let mut rpc = Rpc::default();
    let from = life(2).node;
    let request = rpc.request(&mut env, from, request(false), false).expect("a member");
    env.advance(Duration::from_millis(999), &[]);
    rpc.expire_requests(&mut env);
    assert_eq!(reply(&mut env), None);
    env.advance(Duration::from_millis(1), &[]);
    rpc.expire_requests(&mut env);
    let result = Err(RequestError::Unreachable);
    assert_eq!(reply(&mut env), Some(Output::Reply { from, request, result }));
}

/// If an update without data requested a write, every received reply would trigger a needless one.
#[test]
fn session_update_without_data_does_not_request_a_write() {
    let mut env = Env::linked_to(1, Config::default());
    session_updated(&mut env, link(2), life(2).node);
    assert!(env.out.is_empty(), "{:?}", env.out);
}

#[test]
fn probe_returning_to_its_initiator_fails_the_request_with_deadlock() {
    let mut env = Env::linked_to(2, Config::default());
    let mut rpc = Rpc::default();
    let from = life(2).node;
    let request = rpc.request(&mut env, from, request(true), false).expect("a member");
    // Node 3 is waiting for a reply from this node, whose handler is waiting for node 2.
    let mut probe = |wait| {
        rpc.on_probe(&env, Probe { from: life(3).node, initiator: life(1), wait, request: RequestId(1) });
        rpc.follow_probes(&mut env);
        reply(&mut env)
    };
    assert_eq!(probe(2), None, "the probe belongs to another wait");
    let result = Err(RequestError::Deadlock);
    assert_eq!(probe(1), Some(Output::Reply { from, request, result }));
}
