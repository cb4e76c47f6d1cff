//! `counter`: a reusable replicated counter, which one process joins twice, as `likes` and as `views`.
//!
//! ```text
//! DEVTS_DATA=/tmp/counter cargo run --example counter
//! ```
//!
//! Each start adds one like and ten views, and then prints every change. For more instances, set the
//! variables as in `docs/getting-started.md`. `cargo test --example counter` runs the simulation in
//! `counter/tests.rs`.

#![allow(clippy::print_stdout, reason = "the output of the example")]

use devts::toolkit::{FeedSender, SharedReader, SharedState};
use devts::{Builder, Context, Event, Feed, FeedItem, Node, NodeHandle, Process, Result};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The node id and the boot number of a process. Each process counts separately, so a node that has lost its
/// disk cannot overwrite what it counted earlier. The price is one entry for each start of a node.
type Actor = (u64, u64);

/// A grow-only counter (G-Counter). Merging takes the maximum for each actor, so replicas converge regardless
/// of the order in which they receive events and snapshots.
type Counts = BTreeMap<Actor, u64>;

fn total(counts: &Counts) -> u64 {
    counts.values().fold(0, |total, count| total.saturating_add(*count))
}

/// The count of one actor has reached this value.
#[derive(Serialize, Deserialize, Event)]
#[event("counter.counted")]
struct Counted(Actor, u64);

#[derive(Default)]
struct Counter {
    counts: SharedState<Counts>,
    totals: FeedSender<u64>,
}

#[devts::node("counter")]
impl Node for Counter {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

    #[on]
    fn counted(&mut self, Counted(actor, count): Counted) {
        self.raise([(actor, count)]);
    }
    #[snapshot]
    fn snapshot(&self) -> Counts {
        self.counts.clone()
    }
    #[restore]
    fn restore(&mut self, counts: Counts) {
        self.raise(counts);
    }
    #[merge]
    fn merge(&mut self, counts: Counts) {
        self.raise(counts);
    }
}

impl Counter {
    fn add(&mut self, amount: u64, cx: &mut Context<Self>) -> Result {
        let actor = (cx.id().get(), cx.origin().boot);
        let count = self.counts.get(&actor).map_or(amount, |count| count.saturating_add(amount));
        // Emitting first lets the feed hold the new total back until the event is persisted.
        cx.emit(Counted(actor, count))?;
        self.raise([(actor, count)]);
        cx.increment_counter("counter_additions_total", "additions on this instance", 1);
        Ok(())
    }

    fn raise(&mut self, counts: impl IntoIterator<Item = (Actor, u64)>) {
        let before = total(&self.counts);
        for (actor, count) in counts {
            let known = self.counts.entry(actor).or_default();
            *known = count.max(*known);
        }
        let after = total(&self.counts);
        if after > before {
            self.totals.send(after);
        }
    }
}

/// The API of a [`Counter`], for use from any task.
#[derive(Clone)]
struct CounterHandle {
    node: NodeHandle<Counter>,
    counts: SharedReader<Counts>,
}

impl CounterHandle {
    fn new(node: NodeHandle<Counter>) -> CounterHandle {
        CounterHandle { counts: node.reader(|counter| &mut counter.counts), node }
    }

    /// Adds to the counter, and returns once the addition is persisted on this instance.
    async fn add(&self, amount: u64) -> Result {
        self.node.with(move |counter, cx| counter.add(amount, cx)).await?
    }

    /// Returns the total of the local replica, normally without a turn.
    async fn get(&self) -> Result<u64> {
        Ok(self.counts.read(total).await?)
    }

    /// Streams each new total, until the node stops.
    async fn totals(&self) -> Result<Feed<u64>> {
        Ok(self.node.with(|counter, cx| counter.totals.subscribe(cx)).await?)
    }
}

/// A counter replicates only with the counters of the same name on other instances.
fn counter(process: &Process, name: &str) -> Result<Builder<Counter>> {
    Ok(process.join(Counter::default()).name(name).data(process.path(name)?))
}

fn main() -> Result {
    env_logger::init();
    devts::block_on(async {
        let process = Process::from_env()?.with_runtime(devts_example_runtime::announced()?);
        let likes = CounterHandle::new(counter(&process, "likes")?.await?);
        let views = CounterHandle::new(counter(&process, "views")?.await?);
        println!("starting with {} likes and {} views", likes.get().await?, views.get().await?);

        let changes = stream::select(
            likes.totals().await?.map(|total| ("likes", total)),
            views.totals().await?.map(|total| ("views", total)),
        );
        likes.add(1).await?;
        views.add(10).await?;
        let print = changes.take_until(process.shutdown_signal()).for_each(async |(name, total)| {
            // After `Lagged`, the next total includes the missed changes.
            if let FeedItem::Item(total) = total {
                println!("{total} {name}");
            }
        });
        process.run_until(print).await
    })
}

#[cfg(all(test, feature = "sim"))]
#[path = "counter/tests.rs"]
mod tests;
