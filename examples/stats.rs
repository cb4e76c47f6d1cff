//! `stats`: demonstrates backpressure with three simulated nodes. The first node emits events while the third
//! is stuck in a long turn and handles none of them. The example prints the first node's `Cluster::stats`
//! during the stall and after it. It exits with 0 if the third node fell behind and then caught up.
//!
//! ```sh
//! cargo run --example stats
//! ```

use devts::sim::{SimCluster, World};
use devts::{Error, Event, Node, Result};
use devts_examples::say;
use serde::{Deserialize, Serialize};
use std::process::ExitCode;
use std::time::Duration;

/// About a kilobyte of data.
#[derive(Serialize, Deserialize, Event)]
#[event("stats.sample")]
struct Sample(Vec<u8>);

struct Sink;

#[devts::node("sink")]
impl Node for Sink {
    #[on]
    fn sample(&mut self, _: Sample) {}
}

/// Returns whether the third node fell behind and then caught up.
async fn scenario(cluster: SimCluster<Sink>) -> Result<bool> {
    let formed = cluster.form(Duration::from_secs(10)).await;
    formed.map_err(|_| Error::msg("the three nodes do not form a cluster"))?;
    let world = cluster.world().clone();
    let node = |index| cluster.node(index).ok_or_else(|| Error::msg("the node is not running"));
    let first = node(0)?;
    let third = node(2)?;

    let (done, wait) = async_channel::bounded::<()>(1);
    // This turn blocks the third node until `done` is dropped.
    let busy = third.call(move |_, _| Box::pin(async move { _ = wait.recv().await }));
    let emitting = async {
        for _ in 0..6000 {
            first.emit(Sample(vec![7; 1000])).await?;
        }
        world.sleep(Duration::from_secs(2)).await;
        let stats = first.stats().await?;
        drop(done);
        say(format_args!("n3 has been busy for 2 s. `stats` of n1, which emits:\n\n{stats}\n"));
        Ok::<_, Error>(stats)
    };
    let (busy_result, behind) = futures_util::future::join(busy, emitting).await;
    busy_result?;
    let behind = behind?;

    world.sleep(Duration::from_secs(2)).await;
    let after = first.stats().await?;
    say(format_args!("n3 has been reading again for 2 s:\n\n{after}"));
    let lag = |stats: &devts::stats::Stats| Some(stats.peer(third.id())?.lag?.events);
    Ok(lag(&behind) > Some(0) && lag(&after) == Some(0))
}

fn main() -> ExitCode {
    devts_examples::announce_simulator();
    let world = World::new(1);
    let cluster = SimCluster::new(&world, 3, |place| devts::join(place.seeds(), Sink));
    devts_examples::verdict(
        world.block_on(scenario(cluster)),
        "the third node never lagged, or did not catch up",
    )
}
