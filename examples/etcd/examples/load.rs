//! Measures the puts of any etcd server with and without idle watches, in alternating rounds.
//!
//! `cargo run --release --example load -- 127.0.0.1:12379 127.0.0.1:22379 127.0.0.1:32379`

use devts::{Error, Result};
use etcd_client::{Client, WatchOptions, WatchStream};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const WRITERS: usize = 64;
const WATCHES: usize = 1000;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let mut clients = Vec::new();
    for endpoint in std::env::args().skip(1) {
        clients.push(Client::connect([endpoint], None).await?);
    }
    if clients.is_empty() {
        return Err(Error::msg("usage: load ENDPOINT..."));
    }
    let mut ratios = Vec::new();
    for round in 1..=ROUNDS {
        let alone = puts_per_second(&clients).await?;
        let watches = open_idle_watches(&clients).await?;
        let watched = puts_per_second(&clients).await?;
        drop(watches);
        println!("round {round}: {alone:.0} puts per second, and {watched:.0} beside {WATCHES} idle watches");
        ratios.push(watched / alone);
        tokio::time::sleep(Duration::from_secs(1)).await; // the server closes the watches
    }
    ratios.sort_by(f64::total_cmp);
    println!("median ratio: {:.2}", ratios[ROUNDS / 2]);
    Ok(())
}

async fn puts_per_second(clients: &[Client]) -> Result<f64> {
    let started = Instant::now();
    let mut writers = JoinSet::new();
    for (writer, client) in clients.iter().cycle().take(WRITERS).enumerate() {
        let mut client = client.kv_client();
        writers.spawn(async move {
            let mut puts = 0_u32;
            while started.elapsed() < ROUND {
                client.put(format!("load/{writer}/{}", puts % 100), vec![b'v'; 256], None).await?;
                puts += 1;
            }
            Result::Ok(puts)
        });
    }
    let puts = writers.join_all().await.into_iter().sum::<Result<u32>>()?;
    let rate = f64::from(puts) / started.elapsed().as_secs_f64();

    // Each round starts with a short history.
    let mut client = clients[0].kv_client();
    let revision = client.get("load", None).await?.header().map_or(0, |header| header.revision());
    client.compact(revision, None).await?;
    Ok(rate)
}

/// Each watch has a stream of its own, and a prefix between those of the writers.
async fn open_idle_watches(clients: &[Client]) -> Result<Vec<WatchStream>> {
    let mut watches = Vec::new();
    for (number, client) in clients.iter().cycle().take(WATCHES).enumerate() {
        let options = WatchOptions::new().with_prefix();
        let mut watch = client.watch_client().watch(format!("load/{number}/idle"), Some(options)).await?;
        watch.message().await?;
        watches.push(watch);
    }
    Ok(watches)
}
