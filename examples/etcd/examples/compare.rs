//! Measures the puts and gets of two clusters with one client, in alternating rounds. `checks/compare.py`
//! starts the clusters, and runs this program.

use devts::{Error, Result};
use etcd_client::{Client, KvClient};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const USAGE: &str = "usage: compare ENDPOINTS_OF_ETCD ENDPOINTS_OF_THE_EXAMPLE, each separated by commas";
const ROUNDS: usize = 3;
/// Longer than the interval at which a disk machine is synced, so that no round misses that pause.
const ROUND: Duration = Duration::from_secs(12);
const VALUE_BYTES: usize = 256;
const KEYS_PER_CLIENT: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Call {
    Put,
    Get,
}

/// The result of one round on one cluster.
struct Sample {
    per_second: f64,
    p99_millis: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [etcd, example] = &arguments[..] else { return Err(Error::msg(USAGE)) };
    let etcd = connect(etcd).await?;
    let example = connect(example).await?;
    println!("| Call | Clients | Example, per second | etcd | Ratio | Example, p99 | etcd | Ratio |");
    println!("|---|---:|---:|---:|---:|---:|---:|---:|");
    for (call, clients) in [(Call::Put, 1), (Call::Put, 64), (Call::Get, 1), (Call::Get, 64)] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([measure(&example, call, clients).await?, measure(&etcd, call, clients).await?]);
        }
        let [rate, their_rate, ratio] = medians(&rounds, |sample| sample.per_second);
        let [p99, their_p99, p99_ratio] = medians(&rounds, |sample| sample.p99_millis);
        println!(
            "| {call:?} | {clients} | {rate:.0} | {their_rate:.0} | {ratio:.2} \
             | {p99:.1} ms | {their_p99:.1} ms | {p99_ratio:.2} |"
        );
    }
    Ok(())
}

async fn connect(endpoints: &str) -> Result<Vec<KvClient>> {
    let mut instances = Vec::new();
    for endpoint in endpoints.split(',') {
        instances.push(Client::connect([endpoint], None).await?.kv_client());
    }
    Ok(instances)
}

/// Returns the median figure of each cluster, and the median of their ratios.
fn medians(rounds: &[[Sample; 2]], figure: fn(&Sample) -> f64) -> [f64; 3] {
    let median = |combine: &dyn Fn(f64, f64) -> f64| {
        let mut values =
            Vec::from_iter(rounds.iter().map(|[ours, theirs]| combine(figure(ours), figure(theirs))));
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    [median(&|ours, _| ours), median(&|_, theirs| theirs), median(&|ours, theirs| ours / theirs)]
}

async fn measure(instances: &[KvClient], call: Call, clients: usize) -> Result<Sample> {
    let started = Instant::now();
    let running = JoinSet::from_iter((0..clients).map(|client| run_client(instances.to_vec(), call, client)));
    let mut latencies = running.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    let per_second = latencies.len() as f64 / started.elapsed().as_secs_f64();
    latencies.sort();
    Ok(Sample { per_second, p99_millis: latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e3 })
}

/// Makes one call at a time, and returns their latencies. The client spends an equal time at each instance,
/// so it does not matter which of them leads.
async fn run_client(mut instances: Vec<KvClient>, call: Call, client: usize) -> Result<Vec<Duration>> {
    let count = instances.len();
    instances.rotate_left(client % count);
    let mut latencies = Vec::new();
    for mut instance in instances {
        let until = Instant::now() + ROUND / count as u32;
        while Instant::now() < until {
            let key = format!("compare/{client}/{}", latencies.len() % KEYS_PER_CLIENT);
            let called = Instant::now();
            match call {
                Call::Put => _ = instance.put(key, vec![b'v'; VALUE_BYTES], None).await?,
                Call::Get => _ = instance.get(key, None).await?,
            }
            latencies.push(called.elapsed());
        }
    }
    Ok(latencies)
}
