//! A golden test that hashes all bytes and outputs of the engines in randomized runs. A pure refactoring must
//! not change the hash.

use crate::world::{World, id};
use devts_proto::Config;
use devts_proto::rng::Rng;
use std::time::Duration;

/// After an intended change in behaviour, update this hash and run the `soak` rig with many random seeds.
const TRANSCRIPT: u64 = 10_136_029_162_042_078_293;

/// Runs a random workload of events, sends and requests, while links break, paths are blocked, and nodes
/// start, leave and crash. Half of the runs use a broadcast tree, and a third use small histories.
fn run(seed: u64) -> u64 {
    let mut config = Config::default();
    if !seed.is_multiple_of(2) {
        config.full_mesh = 9;
    }
    if seed.is_multiple_of(3) {
        config.history = 1 << 20;
        config.receive_window = 1 << 17;
        config.receive_budget = 1 << 18;
        config.slow_after = Duration::from_secs(1);
    }
    let mut world = World::with(seed, config);
    let mut rng = Rng::new(seed);
    world.transcript = Some(0xcbf2_9ce4_8422_2325);
    (1..=4 + seed % 12).for_each(|node| _ = world.start(node, if node == 1 { &[] } else { &[0] }));
    world.run(Duration::from_secs(3));
    for step in 0..60 {
        let alive = world.alive();
        let mut any = || alive[rng.below(alive.len() as u64) as usize];
        let host = any();
        let other = any();
        let to = world.life(other).node;
        match rng.below(16) {
            0 if alive.len() > 3 => world.kill(host),
            1 if alive.len() > 3 => world.leave(host),
            2 | 3 => _ = world.start(100 + step, &alive),
            4 | 5 => world.break_streams(host, other),
            6 => world.blocked.extend([(host, other)]),
            7 => world.blocked.clear(),
            8 => _ = world.emit_sized(host, 50_000),
            9 => _ = world.request(host, to, step, Duration::from_secs(5)),
            10 => _ = world.send(host, to, step),
            _ => (0..rng.below(20)).for_each(|_| _ = world.emit(host)),
        }
        world.run(Duration::from_millis(rng.below(400)));
    }
    world.blocked.clear();
    world.run(Duration::from_secs(20));
    assert!(world.hosts[0].engine.view().any(|claim| claim.life.node == id(1)) || !world.hosts[0].alive);
    world.transcript.expect("the transcript was enabled")
}

#[test]
#[ignore = "slow"]
fn random_runs_match_golden_transcript() {
    let transcript = (0..40).map(run).fold(0u64, |all, run| all.rotate_left(7) ^ run);
    assert_eq!(
        transcript, TRANSCRIPT,
        "the engine behaves differently. If that is intended, see `TRANSCRIPT`"
    );
}
