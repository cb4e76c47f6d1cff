//! Unit tests of joining, without the rest of the engine.

use super::*;
use crate::config::Config;
use crate::engine::env::linked::life;
use crate::wire::{Decoder, FOUNDS_BY_MAJORITY, Frame, Hello, VOTE};

/// Creates a joiner with one seed address.
fn start(config: Config) -> (Env, Join) {
    let mut env = Env::linked_to(0, config);
    env.stage = Stage::Joining { must_join: false };
    let mut join = Join::new();
    join.seeds.push(Seed::new(Target::Seed(0), Backoff::at(env.now, env.config.redial.0)));
    (env, join)
}

/// Dials the seed and lets the connection be refused.
fn fail_seed(env: &mut Env, join: &mut Join) {
    join.dial_seeds(env);
    let Some(Output::Dial { link, to: Target::Seed(0) }) = env.out.pop_front() else { panic!("no dial") };
    env.links.remove(&link);
    join.on_seed_link_closed(env, 0, DialFailure::Refused);
}

#[test]
fn a_node_whose_seeds_fail_founds_a_cluster() {
    let (mut env, mut join) = start(Config::default());
    fail_seed(&mut env, &mut join);
    assert_eq!(env.out.pop_back(), Some(Output::Joined { donors: Vec::new() }));
}

#[test]
fn node_with_expect_does_not_found_a_cluster_alone() {
    let (mut env, mut join) = start(Config { expect: 3, ..Config::default() });
    fail_seed(&mut env, &mut join);
    assert_eq!((env.out.pop_front(), env.stage), (None, Stage::Joining { must_join: false }));
}

#[test]
fn a_joiner_votes_for_one_candidate_at_a_time() {
    let (mut env, mut join) = start(Config { expect: 3, ..Config::default() });
    fail_seed(&mut env, &mut join);
    let mut ask = |env: &mut Env, candidate: u64| {
        let id = env.open_link(None, Phase::Handshake).id;
        let features = FOUNDS_BY_MAJORITY | VOTE;
        // Lower than the address of the voter, which would otherwise prefer itself.
        let address = ([0, 0, 0, candidate as u8], 1).into();
        let hello = Hello { life: life(candidate), features, address, ..join.own_hello(env, None, 1, 0) };
        join.on_hello_while_joining(env, id, &hello);
        let mut decoder = Decoder::new(env.config.checksum);
        for output in env.out.drain(..) {
            if let Output::Close { last, .. } = output {
                decoder.push(last.into());
            }
        }
        matches!(decoder.next(), Ok(Some(Frame::Hello(hello))) if hello.features & VOTE != 0)
    };
    assert!(ask(&mut env, 2) && !ask(&mut env, 3));
    env.advance(Duration::from_secs(5), &[]);
    assert!(ask(&mut env, 3), "the vote for node 2 has expired");
}

#[test]
fn unresponsive_seeds_do_not_starve_other_seeds() {
    let (mut env, mut join) = start(Config { expect: 20, ..Config::default() });
    let redial = join.seeds[0].redial;
    join.seeds = (0..20).map(|seed| Seed::new(Target::Seed(seed), redial)).collect();
    let mut dialled = alloc::collections::BTreeSet::new();
    for _ in 0..10 {
        join.dial_seeds(&mut env);
        let dials: Vec<_> = env.out.drain(..).collect();
        env.advance(Duration::from_secs(2), &[]);
        for output in dials {
            let Output::Dial { link, to: Target::Seed(seed) } = output else { continue };
            dialled.insert(seed);
            env.links.remove(&link);
            join.on_seed_link_closed(&mut env, seed, DialFailure::Refused);
        }
    }
    assert_eq!(dialled.len(), 20);
}
