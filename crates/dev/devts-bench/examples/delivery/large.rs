//! Measures broadcasts in a large cluster: redundant deliveries, the latency to the last node, and the effect
//! of crashes.

use devts::handlers::Gap;
use devts::sim::SimCluster;
use devts::{Context, Error, Event, Node, Result};
use devts_sim::{Fault, MachineId, Mode, Rng, Settings, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of emitting nodes.
pub(crate) const EMITTERS: usize = 20;
const EVERY: Duration = Duration::from_millis(500);
/// How long to wait for the last events to reach all nodes.
const REST: Duration = Duration::from_secs(15);

/// A numbered event that carries the wall-clock time at which it was emitted. Only that clock is common to
/// all simulated machines.
#[derive(Serialize, Deserialize, Event)]
#[event("delivery.said")]
struct Said {
    number: u32,
    at: Duration,
}

/// Records the delivery latency of each event, by emitter and event number.
#[derive(Default)]
struct Listener {
    heard: BTreeMap<(u64, u32), Duration>,
    twice: usize,
    gaps: usize,
    emitted: u32,
}

#[devts::node("listener")]
impl Node for Listener {
    #[on]
    fn said(&mut self, said: Said, cx: &mut Context<Self>) {
        let took = cx.wall().saturating_sub(said.at);
        self.twice += usize::from(self.heard.insert((cx.from().get(), said.number), took).is_some());
    }

    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {
        self.gaps += 1;
    }
}

impl Listener {
    fn say(&mut self, cx: &mut Context<Self>) {
        let said = Said { number: self.emitted, at: cx.wall() };
        self.emitted += u32::from(cx.emit(said).is_ok());
    }
}

struct Cluster {
    world: World,
    nodes: SimCluster<Listener>,
    dead: Vec<usize>,
}

impl Cluster {
    fn formed(count: usize) -> Result<Cluster> {
        let mut settings = Settings::default();
        settings.jitter = Duration::ZERO;
        let world = World::with(1, settings, Mode::Hash);
        let nodes = SimCluster::new(&world, count, |place| devts::join(place.seeds(), Listener::default()));
        let cluster = Cluster { world, nodes, dead: Vec::new() };
        let forming = cluster.nodes.clone();
        let formed = cluster.world.block_on(async move { forming.form(Duration::from_secs(300)).await })?;
        formed.map_err(|missing| Error::msg(missing.join(", ")))?;
        cluster.run(Duration::from_secs(40))?; // wait until the links opened for joining are closed
        Ok(cluster)
    }

    fn run(&self, time: Duration) -> Result {
        Ok(self.world.block_on(self.world.sleep(time))?)
    }

    /// Emits events for `time`, while killing `deaths` nodes at regular intervals.
    fn talk(&mut self, time: Duration, deaths: usize) -> Result {
        let mut rng = Rng::new(7);
        let pauses = time / (deaths as u32 + 1);
        let mut timers = Vec::new();
        for node in 0..EMITTERS {
            let emitter = self.nodes.node(node).expect("emitters are never killed");
            timers.push(
                self.world
                    .block_on(async move { emitter.with(|_, cx| cx.every(EVERY, Listener::say)).await })??,
            );
        }
        for _ in 0..deaths {
            self.run(pauses)?;
            let living = |node: &usize| !self.dead.contains(node);
            let victims: Vec<usize> = (EMITTERS..self.nodes.len()).filter(living).collect();
            let victim = victims[rng.below(victims.len() as u64) as usize];
            self.nodes.apply(&Fault::kill(MachineId(victim)))?;
            self.dead.push(victim);
        }
        self.run(pauses)?;
        timers.iter().for_each(|timer| timer.cancel());
        self.run(REST)
    }

    /// Collects the events that the running nodes have received since the last call, and their delivery
    /// counters.
    fn heard(&self) -> Result<Heard> {
        let mut heard = Heard::default();
        for handle in self.nodes.running() {
            let counted = handle.counted().engine;
            heard.new += counted.events_delivered;
            heard.known += counted.events_known;
            let (one, twice, gaps) = self.world.block_on(async move {
                handle.with(|node, _| (std::mem::take(&mut node.heard), node.twice, node.gaps)).await
            })??;
            heard.listeners += 1;
            heard.wrong += twice + gaps;
            for (event, took) in one {
                let (count, last) = heard.events.entry(event).or_default();
                (*count, *last) = (*count + 1, took.max(*last));
            }
        }
        Ok(heard)
    }
}

#[derive(Default)]
struct Heard {
    new: u64,
    known: u64,
    listeners: usize,
    /// The number of gaps and of events that were handled twice.
    wrong: usize,
    /// For each event, the number of nodes that received it and the highest latency.
    events: BTreeMap<(u64, u32), (usize, Duration)>,
}

impl Heard {
    /// Returns the number of deliveries to running nodes that are missing.
    fn missing(&self) -> usize {
        self.events.values().map(|(count, _)| self.listeners - 1 - count).sum()
    }

    /// Returns the p99 of the time that an event takes to reach all nodes.
    fn last(&self) -> Duration {
        let mut times: Vec<Duration> = self.events.values().map(|(_, last)| *last).collect();
        times.sort();
        times[(times.len() * 99).div_ceil(100) - 1]
    }
}

/// The results for one cluster size.
pub(crate) struct Large {
    pub(crate) nodes: usize,
    /// How many times a node receives each event on average, including redundant deliveries.
    pub(crate) copies: f64,
    /// The number of hops from an emitter to the farthest node.
    pub(crate) depth: usize,
    /// The p99 of the time that an event takes to reach all nodes.
    pub(crate) last: Duration,
    /// Like `last`, but measured while nodes are being killed.
    pub(crate) last_beside_deaths: Duration,
    /// The number of events that surviving nodes missed or handled twice, plus the number of gaps.
    pub(crate) wrong: usize,
}

pub(crate) fn measure(nodes: usize) -> Result<Large> {
    eprintln!("forming a cluster of {nodes} nodes");
    let mut cluster = Cluster::formed(nodes)?;
    eprintln!("warming up the broadcast tree");
    cluster.talk(Duration::from_secs(20), 0)?;
    let before = cluster.heard()?;
    eprintln!("measuring the steady state");
    cluster.talk(Duration::from_secs(60), 0)?;
    let steady = cluster.heard()?;
    let tree = cluster.nodes.node(0).expect("emitters are never killed");
    let tree = cluster.world.block_on(async move { tree.stats().await })??.tree;
    let new = steady.new - before.new;
    let known = steady.known - before.known;
    let deaths = nodes.div_ceil(100) * 2;
    eprintln!("measuring while {deaths} nodes are killed over two minutes");
    cluster.talk(Duration::from_secs(120), deaths)?;
    let dying = cluster.heard()?;
    Ok(Large {
        nodes,
        copies: (new + known) as f64 / new as f64,
        depth: tree.depth,
        last: steady.last(),
        last_beside_deaths: dying.last(),
        wrong: steady.missing() + dying.missing() + dying.wrong,
    })
}
