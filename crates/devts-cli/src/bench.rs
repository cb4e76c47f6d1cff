//! `devts bench`: measures round-trip time and throughput to each member.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::output::{BAD, bytes, json, line};
use crate::table::{Cell, table};
use crate::terminal::progress;
use devts::errors::RequestError;
use devts::{Bytes, NodeId};
use futures_util::future::try_join_all;
use serde::Serialize;
use std::time::{Duration, Instant};

/// The message size in bytes and the number of requests in flight during the throughput measurement.
const MESSAGE_SIZE: usize = 64 * 1024;
const PARALLEL: usize = 16;

/// Measure round-trip time and throughput from this machine to each member
///
/// Members respond directly, without running a handler. They are measured one at a time, for SECONDS each.
/// This puts load on the network.
#[derive(clap::Args, Debug)]
pub(crate) struct Bench {
    #[command(flatten)]
    access: Access,
    /// Measure only this node or instance, named as in `devts members`
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// How long to measure each member
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = seconds)]
    seconds: f64,
}

fn seconds(text: &str) -> Result<f64, String> {
    text.parse().ok().filter(|seconds: &f64| !seconds.is_nan()).ok_or_else(|| "not a number".into())
}

/// The result for one member.
#[derive(Serialize)]
struct Measurement {
    node: String,
    #[serde(skip)]
    name: String,
    #[serde(flatten)]
    result: Outcome,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Outcome {
    Done(Statistics),
    Failed { error: String },
}

#[derive(Serialize)]
struct Statistics {
    round_trips: usize,
    median_us: f64,
    p99_us: f64,
    bytes_per_second: f64,
}

impl Bench {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.measure_all(guest).await).await
    }

    async fn measure_all(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = Nodes::of(guest).await?;
        let members = match &self.node {
            Some(name) => nodes.find_members(guest, name)?.iter().map(|node| node.id).collect(),
            None => guest.members(),
        };
        let mut measured = Vec::new();
        for (index, member) in members.iter().enumerate() {
            progress(&format!("measuring {} ({} of {})", nodes.name(*member), index + 1, members.len()));
            let result = match self.measure(guest, *member).await {
                Ok(figures) => Outcome::Done(figures),
                Err(error) if self.node.is_some() => {
                    progress("");
                    return Err(guest.query_failure(error));
                }
                Err(error) => Outcome::Failed { error: guest.reason(&error) },
            };
            measured.push(Measurement { node: member.to_string(), name: nodes.name(*member), result });
        }
        progress("");
        if self.access.json {
            return json(&measured);
        }
        let row = |entry: &Measurement| -> [Cell; 4] {
            let time = |us: f64| Cell::from(format!("{us:.0} µs"));
            let [median, p99, rate] = match &entry.result {
                Outcome::Done(figures) => {
                    let rate = format!("{}/s", bytes(figures.bytes_per_second));
                    [time(figures.median_us), time(figures.p99_us), rate.into()]
                }
                Outcome::Failed { error } => ["-".into(), "-".into(), Cell::styled(error, BAD)],
            };
            [(&entry.name).into(), median, p99, rate]
        };
        line(table(["node", "round trip", "99 % within", "throughput"], measured.iter().map(row)))
    }

    /// Measures latency for the first half of the configured time, and throughput for the second half.
    async fn measure(&self, guest: &Guest, to: NodeId) -> Result<Statistics, RequestError> {
        let half = Duration::from_secs_f64(self.seconds.clamp(0.02, 3600.0) / 2.0);
        let start = Instant::now();
        let mut times = Vec::new();
        while start.elapsed() < half {
            let sent = Instant::now();
            guest.echo(to, Bytes::default()).await?;
            times.push(sent.elapsed().as_secs_f64() * 1e6);
        }
        times.sort_by(f64::total_cmp);
        let start = Instant::now();
        let data = Bytes::from(vec![0; MESSAGE_SIZE]);
        let sender = || async {
            let mut sent = 0;
            while start.elapsed() < half {
                guest.echo(to, data.clone()).await?;
                sent += MESSAGE_SIZE;
            }
            Ok::<_, RequestError>(sent)
        };
        let sent: usize = try_join_all((0..PARALLEL).map(|_| sender())).await?.into_iter().sum();
        Ok(Statistics {
            round_trips: times.len(),
            median_us: times[times.len() / 2],
            p99_us: times[times.len() * 99 / 100],
            bytes_per_second: sent as f64 / start.elapsed().as_secs_f64(),
        })
    }
}
