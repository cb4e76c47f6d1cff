//! Measures a persistent `Kv`: its throughput under concurrent puts, and its startup time with a large map.
//!
//! A disk's fsync rate varies over time, so it is measured in alternation with the puts.

use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::place::Place;
use crate::rounds::Spread;
use devts::{Builder, Config};
use devts_harness::{Fleet, Logs};
use devts_nodes::{Kv, KvHandle};
use devts_rt::Runtime;
use std::fs::File;
use std::future::Future;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const SUBCOMMAND: Subcommand = Subcommand {
    name: "disk",
    arguments: "DIRECTORY",
    help: "measures a persistent Kv, along with the disk's raw fsync rate",
    run,
};
/// The subcommand that writes a map. It stops its node gracefully for `stop`, and exits abruptly otherwise.
pub(crate) const FILLER: Subcommand = Subcommand::member("disk-filler", fill);

const ROUNDS: usize = 5;
/// How long fsyncs and puts are each measured per round.
const TIME: Duration = Duration::from_secs(2);
const TASKS: usize = 2048;
const VALUE: usize = 128;
/// The size of the map for the startup measurement. It is written in batches of `BATCH` entries.
const ENTRIES: usize = 1_000_000;
const BATCH: usize = 100;

fn run(flags: &Flags) -> Result {
    let directory: PathBuf = flags.required("DIRECTORY")?;
    Host::TokioMulti.run(async move |runtime| measure(runtime, &directory).await)
}

fn fill(flags: &Flags) -> Result {
    let stops = flags.required::<String>("SETUP")? == "stop";
    Host::TokioMulti.run(async move |runtime| write_map(runtime, &Place::from_env()?.directory, stops).await)
}

fn kv(runtime: &Arc<dyn Runtime>, directory: &Path) -> Builder<Kv> {
    // Stopping waits until the whole map is persisted, so allow plenty of time.
    let mut config = Config::lan();
    config.stop_timeout = Duration::from_secs(60);
    devts::join((), Kv::default()).config(config).runtime(runtime.clone()).data(directory)
}

async fn measure(runtime: Arc<dyn Runtime>, directory: &Path) -> Result {
    std::fs::create_dir_all(directory)?;
    let map = directory.join("puts");
    let node = kv(&runtime, &map).await?;
    let mut syncs = Vec::new();
    let mut puts = Vec::new();
    for round in 1..=ROUNDS {
        syncs.push(count_syncs(&directory.join("syncs"))?);
        let kv = KvHandle::from(node.clone());
        let put = move |task, count| {
            let kv = kv.clone();
            async move { Ok(kv.put(format!("{task}/{count}"), vec![7; VALUE]).await?) }
        };
        puts.push(count_puts(&runtime, TASKS, put).await?);
        eprintln!("{round}/{ROUNDS}  {:.0} syncs/s, {:.0} puts/s", syncs[round - 1], puts[round - 1]);
    }
    node.stop().await?;
    std::fs::remove_dir_all(map)?;
    println!("| | median | min - max |\n|---|---:|---:|");
    print("fsyncs per second", syncs);
    print(&format!("puts per second, {TASKS} tasks"), puts);
    for how in ["stop", "exit"] {
        let mut starts = Vec::new();
        for _ in 0..3 {
            starts.push(start_with_map(&runtime, &directory.join("map"), how).await?);
        }
        print(&format!("startup time in ms with {ENTRIES} entries, after `{how}`"), starts);
    }
    Ok(())
}

fn print(what: &str, values: Vec<f64>) {
    let Spread { median, least, most } = Spread::of(values.into_iter());
    println!("| {what} | {median:.0} | {least:.0} - {most:.0} |");
}

/// Measures how many times per second a 4 KiB append can be fsynced.
pub(crate) fn count_syncs(path: &Path) -> Result<f64> {
    let mut file = File::create(path)?;
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < TIME {
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        count += 1;
    }
    std::fs::remove_file(path)?;
    Ok(f64::from(count) / start.elapsed().as_secs_f64())
}

/// Measures puts per second with `tasks` concurrent tasks, each of which issues one put at a time.
///
/// `put` receives the task's index and a counter that wraps at 100.
async fn count_puts<P, F>(runtime: &Arc<dyn Runtime>, tasks: usize, put: P) -> Result<f64>
where
    P: Fn(usize, usize) -> F + Clone + Send + 'static,
    F: Future<Output = Result> + Send + 'static,
{
    let (done, ended) = async_channel::bounded(tasks);
    let start = Instant::now();
    for task in 0..tasks {
        let put = put.clone();
        let done = done.clone();
        runtime.spawn(Box::pin(async move {
            let mut count = 0;
            let end = loop {
                if start.elapsed() >= TIME {
                    break Ok(count);
                }
                if let Err(error) = put(task, count % 100).await {
                    break Err(error);
                }
                count += 1;
            };
            _ = done.send(end).await;
        }));
    }
    let mut puts = 0;
    for _ in 0..tasks {
        puts += ended.recv().await??;
    }
    Ok(puts as f64 / start.elapsed().as_secs_f64())
}

async fn write_map(runtime: Arc<dyn Runtime>, directory: &Path, stops: bool) -> Result {
    let node = kv(&runtime, directory).await?;
    let kv = KvHandle::from(node.clone());
    for batch in 0..ENTRIES / BATCH {
        let entries = (0..BATCH).map(|entry| (format!("{:07}", batch * BATCH + entry), vec![7; VALUE]));
        kv.put_all(entries).await?;
    }
    match stops {
        true => Ok(node.stop().await?),
        false => std::process::exit(0),
    }
}

/// The longest wait for the child process that fills a map, allowing for a slow disk.
const FILL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Fills a map in a child process, then returns how many milliseconds a node takes to start from that data.
async fn start_with_map(runtime: &Arc<dyn Runtime>, directory: &Path, how: &str) -> Result<f64> {
    let mut fleet = Fleet::new(directory, 1, Logs::Inherited)?.with_timeout(FILL_TIMEOUT);
    fleet.start_all(std::env::current_exe()?, &[FILLER.name, how])?;
    fleet.stop(0)?;
    let start = Instant::now();
    let node = kv(runtime, &fleet.data(0)).await?;
    let took = start.elapsed();
    let entries = node.with(|kv, _| kv.store().entries()).await?;
    if entries != ENTRIES {
        return Err(format!("expected {ENTRIES} entries after the restart, found {entries}").into());
    }
    node.stop().await?;
    std::fs::remove_dir_all(directory)?;
    Ok(took.as_secs_f64() * 1000.0)
}
