//! Counts the bytes that the leader of a `Store` sends for each byte that it commits.

use bytes::Bytes;
use devts::sim::host::{Mode, What};
use devts::sim::{Settings, World};
use devts::{Error, Result};
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::{leader_among, start_all};
use devts_store::{At, Machine};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of commands that each writer applies.
const COMMANDS: usize = 8;

#[derive(Default, Serialize, Deserialize)]
struct Sink;

impl Machine for Sink {
    const NAME: &'static str = "sink";
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, _: Bytes, _at: &mut At) {}
}

/// Returns the number of bytes that a host has written to its connections.
fn bytes_sent(world: &World, host: usize) -> usize {
    let len = |what: &What| match what {
        What::Write { machine, len, .. } if usize::from(*machine) == host => *len as usize,
        _ => 0,
    };
    world.trace(|trace| trace.lines().map(|line| len(&line.what)).sum())
}

/// Runs concurrent writers on the leader. Returns the bytes that each follower is sent per committed byte.
fn amplification(writers: usize, command_len: usize) -> Result<f64> {
    let world = World::with(1, Settings::default(), Mode::keep());
    let hosts = ["n1", "n2", "n3"].map(|name| world.machine(name));
    let measure = async {
        let stores = start_all::<Sink>(&hosts).await?;
        stores[0].apply(Bytes::new()).await?;
        world.sleep(SECOND).await;
        let leader = leader_among(&stores).await;
        let before = bytes_sent(&world, leader);
        let write = async |writer: usize| {
            world.sleep(Duration::from_millis(writer as u64 % 5)).await;
            for _ in 0..COMMANDS {
                stores[leader].apply(vec![0; command_len].into()).await?;
            }
            Ok::<_, Error>(())
        };
        try_join_all((0..writers).map(write)).await?;
        world.sleep(SECOND).await;
        let per_follower = (bytes_sent(&world, leader) - before) / 2;
        Ok(per_follower as f64 / (writers * COMMANDS * command_len) as f64)
    };
    world.block_on(measure).unwrap()
}

/// Each response finds further entries in the leader's log, which are already on their way.
#[test]
fn leader_sends_each_entry_once_under_concurrent_writes() -> Result {
    let amplification = amplification(32, 4096)?;
    assert!((1.0..1.1).contains(&amplification), "{amplification:.2} bytes were sent per committed byte");
    Ok(())
}

/// The entries in flight stay below the 4 MiB of unacknowledged calls. Beyond that, appends are dropped and
/// have to be retransmitted.
#[test]
#[ignore = "slow"]
fn leader_sends_each_entry_once_if_a_batch_needs_several_messages() -> Result {
    let amplification = amplification(7, 400_000)?;
    assert!((1.0..1.1).contains(&amplification), "{amplification:.2} bytes were sent per committed byte");
    Ok(())
}
