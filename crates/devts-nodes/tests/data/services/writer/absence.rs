//! The nodes of an incident that leaves summaries of emitters, which samples have since 0.1.6.

use super::standalone::PORT;
use devts::handlers::Gap;
use devts::sim::Machine as Host;
use devts::{Builder, Config, Context, Event, Node, NodeHandle, Result};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The number of events that the counter misses.
pub(super) const MISSED: u64 = 3;
const WITNESS: &str = "n1:4000";
/// Short enough that the incident is over before the tests open its data.
pub(super) const FORGET_AFTER: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize, Event)]
#[event("counter.count")]
pub(super) struct Count;

#[derive(Serialize, Deserialize, Event)]
#[event("emitter.unrelated")]
pub(super) struct Unrelated;

#[derive(Default)]
pub(super) struct Counter {
    pub(super) count: u64,
    /// The sequence numbers of the gaps that this process has reported.
    pub(super) gaps: Vec<RangeInclusive<u64>>,
}

#[devts::node("counter")]
impl Node for Counter {
    #[on]
    fn count(&mut self, _: Count) {
        self.count += 1;
    }

    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.count
    }

    #[restore]
    fn restore(&mut self, count: u64) {
        self.count = count;
    }

    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.gaps.push(gap.first..=gap.last);
    }
}

/// Runs throughout the incident, and stores the summaries.
pub(super) struct Witness;

#[devts::node("witness")]
impl Node for Witness {
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }

    #[restore]
    fn restore(&mut self, _: u8) {}
}

pub(super) struct Emitter;

#[devts::node("emitter")]
impl Node for Emitter {}

pub(super) async fn start_witness(host: &Host) -> Result<NodeHandle<Witness>> {
    Ok(join(host, &[], Witness).bind(PORT).data("data/witness").await?)
}

pub(super) async fn start_counter(host: &Host) -> Result<NodeHandle<Counter>> {
    Ok(join(host, &[WITNESS], Counter::default()).bind(PORT + 1).data("data/counter").await?)
}

pub(super) async fn start_emitter(host: &Host) -> Result<NodeHandle<Emitter>> {
    Ok(join(host, &[WITNESS], Emitter).bind(PORT).await?)
}

fn join<N: Node>(host: &Host, seeds: &[&str], node: N) -> Builder<N> {
    let mut config = Config::default();
    config.engine.forget_after = FORGET_AFTER;
    devts::join(seeds.to_vec(), node).config(config).runtime(host.clone())
}
