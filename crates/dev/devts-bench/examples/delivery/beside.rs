//! Measures how a slow node or link affects other traffic, in two cases: a node that stops reading for a
//! minute, and bulk events on a low-bandwidth link.

use devts::sim::{Fault, MachineId, SimCluster, World};
use devts::{Bytes, Context, Event, Node, NodeHandle, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of events emitted per second.
pub(crate) const RATE: u32 = 10_000;
const BATCH: u32 = 10;
const MINUTE: Duration = Duration::from_secs(60);
/// The count and size of the bulk events: 64 MiB in total, sent over a 1 Mbit/s link.
pub(crate) const BULK: (usize, usize) = (1024, 64 << 10);
const NARROW: u64 = 125_000;

/// An event that carries the wall-clock time at which it was emitted. Only that clock is common to
/// all simulated machines.
#[derive(Serialize, Deserialize, Event)]
#[event("beside.tick")]
struct Tick(Duration);

#[derive(Serialize, Deserialize, Event)]
#[event("beside.bulk")]
struct Bulk(Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("beside.ask", reply = ())]
struct Ask;

struct Listener {
    world: World,
    /// Whether the next event blocks the handler for a minute.
    stuck: bool,
    took: Vec<Duration>,
    bulk: usize,
    gaps: usize,
}

#[devts::node("listener")]
impl Node for Listener {
    #[on]
    async fn tick(&mut self, tick: Tick, cx: &mut Context<Self>) {
        self.took.push(cx.wall().saturating_sub(tick.0));
        if std::mem::take(&mut self.stuck) {
            self.world.sleep(MINUTE).await;
        }
    }

    #[on]
    fn bulk(&mut self, _: Bulk) {
        self.bulk += 1;
    }

    #[on]
    fn ask(&mut self, _: Ask) {}

    async fn gap(&mut self, _: devts::handlers::Gap, _: &mut Context<Self>) {
        self.gaps += 1;
    }
}

fn formed(count: usize) -> Result<(World, SimCluster<Listener>)> {
    let world = World::new(1);
    let host = world.clone();
    let listener = move || Listener { world: host.clone(), stuck: false, took: Vec::new(), bulk: 0, gaps: 0 };
    let cluster = SimCluster::new(&world, count, move |place| {
        let mut config = devts::Config::lan();
        config.engine.history = 96 << 20; // large enough for all bulk events, so no node gets a gap
        devts::join(place.seeds(), listener()).config(config)
    });
    let forming = cluster.clone();
    let formed = world.block_on(async move { forming.form(Duration::from_secs(30)).await })?;
    formed.map_err(|missing| devts::Error::msg(missing.join(", ")))?;
    Ok((world, cluster))
}

/// Emits for a minute at a steady rate, and returns the number of events.
async fn talk(world: &World, emitter: &NodeHandle<Listener>) -> Result<usize> {
    let mut emitted = 0;
    let until = world.now() + MINUTE;
    while world.now() < until {
        for _ in 0..BATCH {
            emitter.emit(Tick(emitter.wall())).await?;
        }
        emitted += BATCH as usize;
        world.sleep(Duration::from_secs(1) * BATCH / RATE).await;
    }
    world.sleep(Duration::from_secs(1)).await;
    Ok(emitted)
}

/// Returns the p99 delivery latency at `readers` since the last call.
async fn p99(readers: &[NodeHandle<Listener>], emitted: usize) -> Result<Duration> {
    let mut took = Vec::new();
    for reader in readers {
        took.append(&mut reader.with(|node, _| std::mem::take(&mut node.took)).await?);
    }
    took.sort_unstable();
    assert_eq!(took.len(), readers.len() * emitted, "every reader must receive every event");
    Ok(took[took.len() * 99 / 100])
}

/// Returns the p99 delivery latency before and while one of five nodes stops reading.
pub(crate) fn stuck() -> Result<(Duration, Duration)> {
    let (world, cluster) = formed(5)?;
    let nodes: Vec<_> = cluster.running();
    let host = world.clone();
    world.block_on(async move {
        let emitted = talk(&host, &nodes[0]).await?;
        let before = p99(&nodes[1..4], emitted).await?;
        nodes[4].with(|node, _| node.stuck = true).await?;
        let emitted = talk(&host, &nodes[0]).await?;
        Ok((before, p99(&nodes[1..4], emitted).await?))
    })?
}

/// Returns the maximum request latency during a bulk transfer on the same link, and the duration of the
/// transfer.
pub(crate) fn narrow() -> Result<(Duration, Duration)> {
    let (world, cluster) = formed(2)?;
    let nodes: Vec<_> = cluster.running();
    cluster.apply(&Fault::Slow {
        from: MachineId(0).into(),
        to: MachineId(1).into(),
        both: true,
        latency: Duration::from_millis(5),
        jitter: Duration::ZERO,
        rate: Some(NARROW),
    })?;
    let host = world.clone();
    world.block_on(async move {
        let start = host.now();
        let emitter = nodes[0].clone();
        let bulk = Bytes::from(vec![7; BULK.1]);
        host.spawn(async move {
            for _ in 0..BULK.0 {
                emitter.emit(Bulk(bulk.clone())).await.expect("the emitter is not stopped");
            }
        });
        let mut longest = Duration::ZERO;
        while nodes[1].with(|node, _| node.bulk).await? < BULK.0 {
            for (from, to) in [(0, 1), (1, 0)] {
                let asked = host.now();
                nodes[from].request(nodes[to].id(), Ask).await?;
                longest = longest.max(host.now() - asked);
            }
            host.sleep(Duration::from_millis(700)).await;
        }
        assert_eq!(nodes[1].with(|node, _| node.gaps).await?, 0, "no bulk event may be lost");
        Ok((longest, host.now() - start))
    })?
}
