//! Measures the subscribers of one process, such as its WebSocket tasks, against tokio's `broadcast` channel.

use super::cluster::{self, Cluster};
use super::options::Options;
use super::report::{Pair, Report, Row, Unit};
use super::rounds::join;
use crate::Result;
use crate::table::thousands;
use devts::{Event, FeedItem, NodeHandle};
use devts_nodes::Kv;
use serde::{Deserialize, Serialize};
use std::time::Instant;
use tokio::sync::broadcast;
use tokio::task::JoinSet;

const BASELINE: &str = "tokio broadcast";
const SUBSCRIBERS: usize = 1_000;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("bench.chat-message")]
struct Message {
    number: usize,
    room: String,
    text: String,
}

impl Message {
    fn new(number: usize) -> Message {
        Message { number, room: "lobby".into(), text: "x".repeat(100) }
    }
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result {
    let cluster = Cluster::start(cluster::kv()).await?;

    // All events of a round fit into the queue of a subscriber, so that none can lag.
    let events = if options.quick { 200 } else { 2_000 };
    let workload = format!("deliveries to {} subscribers", thousands(SUBSCRIBERS as f64));
    let mut row = Row::new(workload, BASELINE, Unit::PerSecond);
    for _ in 0..options.rounds() {
        row.push(Pair {
            devts: deliver_events(&cluster.node, events).await?,
            baseline: deliver_broadcasts(events).await?,
        });
    }
    report.rows.push(row);

    let count = if options.quick { 10_000 } else { 100_000 };
    let workload = format!("time to subscribe {} times", thousands(count as f64));
    let mut row = Row::new(workload, BASELINE, Unit::Microseconds);
    for _ in 0..options.rounds() {
        let sender = broadcast::Sender::<Message>::new(events);
        row.push(Pair {
            devts: time_to_subscribe(count, || cluster.node.follow::<Message>()),
            baseline: time_to_subscribe(count, || sender.subscribe()),
        });
    }
    report.rows.push(row);
    report.notes.push(
        "Subscribers: each is a task in this process, and receives its own copy of every event. devts also \
         encodes the events and sends them to the other two processes. The channel is local."
            .into(),
    );
    cluster.stop().await
}

async fn deliver_events(node: &NodeHandle<Kv>, events: usize) -> Result<f64> {
    let mut tasks = JoinSet::new();
    for _ in 0..SUBSCRIBERS {
        let mut feed = node.follow::<Message>();
        tasks.spawn(async move {
            for number in 0..events {
                check(
                    matches!(feed.next().await, Some(FeedItem::Item(message)) if message.number == number),
                )?;
            }
            Ok(())
        });
    }
    let node = node.clone();
    rate(tasks, events, async move {
        for number in 0..events {
            node.emit(Message::new(number)).include_self().await?;
        }
        Ok(())
    })
    .await
}

async fn deliver_broadcasts(events: usize) -> Result<f64> {
    let sender = broadcast::Sender::<Message>::new(events);
    let mut tasks = JoinSet::new();
    for _ in 0..SUBSCRIBERS {
        let mut receiver = sender.subscribe();
        tasks.spawn(async move {
            for number in 0..events {
                check(receiver.recv().await?.number == number)?;
            }
            Ok(())
        });
    }
    rate(tasks, events, async move {
        (0..events).try_for_each(|number| check(sender.send(Message::new(number)).is_ok()))
    })
    .await
}

/// Runs the publisher until all subscribers have completed, and returns the deliveries per second.
async fn rate(
    mut subscribers: JoinSet<Result>,
    events: usize,
    publisher: impl Future<Output = Result> + Send + 'static,
) -> Result<f64> {
    let start = Instant::now();
    subscribers.spawn(publisher);
    join(subscribers).await?;
    Ok((events * SUBSCRIBERS) as f64 / start.elapsed().as_secs_f64())
}

fn check(is_delivered: bool) -> Result {
    if is_delivered { Ok(()) } else { Err("a subscriber has missed an event".into()) }
}

/// Returns the microseconds that it takes to create `count` subscriptions that all stay open.
fn time_to_subscribe<S>(count: usize, subscribe: impl Fn() -> S) -> f64 {
    let start = Instant::now();
    let _subscriptions: Vec<S> = (0..count).map(|_| subscribe()).collect();
    start.elapsed().as_secs_f64() * 1e6
}
