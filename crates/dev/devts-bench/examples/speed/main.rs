//! Measures how much faster than real time a simulated cluster runs on one core. It runs a busy cluster of 20
//! nodes that emit 100 events per second in total, and an idle cluster of 64 nodes.
//!
//! `cargo run --release -p devts-bench --example speed` runs both. `-- busy` runs only the busy cluster, and
//! `-- 200 1000` runs idle clusters of those sizes. As a baseline, the same traffic is also sent over plain
//! simulated streams.

#![allow(clippy::print_stdout, reason = "this program reports its results on the terminal")]

mod cpu_time;

use cpu_time::CpuTimer;
use devts::{Event, Node, NodeHandle, NodeId, Result};
use devts_rt::{Runtime, Stream};
use devts_sim::{Machine, World};
use futures_util::future::try_join_all;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use serde::{Deserialize, Serialize};
use std::future::IntoFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("speed.tick")]
struct Tick(u64);

#[derive(Default)]
struct Counter(u64);

#[devts::node("counter")]
impl Node for Counter {
    #[on]
    fn tick(&mut self, _: Tick) {
        self.0 += 1;
    }
}

/// Forms a cluster. Nodes join in batches, because a thousand sequential joins would take minutes.
async fn form(machines: &[Machine]) -> Result<Vec<NodeHandle<Counter>>> {
    let start = |seed: Option<SocketAddr>, machine: &Machine, number: u64| {
        let joining =
            devts::join(seed, Counter::default()).node_id(NodeId::new(number).expect("ids start at 1"));
        joining.runtime(machine.clone()).into_future()
    };
    let mut numbered = machines.iter().zip(1..);
    let (first, number) = numbered.next().expect("there is at least one machine");
    let mut handles = vec![start(None, first, number).await?];
    let rest: Vec<_> = numbered.collect();
    for group in rest.chunks(AT_ONCE) {
        let seed = || Some(handles[0].address());
        let joining = group.iter().map(|(machine, number)| start(seed(), machine, *number));
        let joined = try_join_all(joining).await?;
        handles.extend(joined);
    }
    Ok(handles)
}

/// Measures a cluster whose nodes emit at the interval `every`, or are idle if it is `None`. Returns the
/// speedup over real time and the number of deliveries.
fn measure(nodes: u64, every: Option<Duration>, virtual_time: Duration) -> Result<(f64, u64)> {
    let world = World::new(7);
    let machines: Vec<_> = (1..=nodes).map(|number| world.machine(&format!("n{number}"))).collect();
    let (seconds, delivered) = world.block_on(async {
        let handles = form(&machines).await?;
        world.sleep(SETTLED).await;
        if let Some(every) = every {
            for (handle, machine) in handles.iter().zip(&machines) {
                let handle = handle.clone();
                let host = machine.clone();
                let offset = Duration::from_nanos(world.random() % every.as_nanos() as u64);
                machine.spawn(Box::pin(async move {
                    host.sleep(offset).await;
                    for number in 0.. {
                        if handle.emit(Tick(number)).await.is_err() {
                            return;
                        }
                        host.sleep(every).await;
                    }
                }));
            }
        }
        let start = CpuTimer::start();
        world.sleep(virtual_time).await;
        let seconds = start.seconds();
        let mut delivered = 0;
        for handle in &handles {
            delivered += handle.with(|counter, _| counter.0).await?;
        }
        Ok::<_, devts::Error>((seconds, delivered))
    })??;
    Ok((virtual_time.as_secs_f64() / seconds, delivered))
}

/// The delay between the joins and the measurement, during which the links opened for joining are closed.
const SETTLED: Duration = Duration::from_secs(60);

/// How many nodes join at the same time.
const AT_ONCE: usize = 50;

/// A payload of the size of one event on the wire, including its acknowledgement.
const EVENT: [u8; 90] = [7; 90];

/// Measures plain streams between all machines, with as many writes as in `measure`.
fn measure_bare(nodes: usize, every: Duration, virtual_time: Duration) -> Result<(f64, u64)> {
    let world = World::new(7);
    let machines: Vec<Machine> = (1..=nodes).map(|number| world.machine(&format!("n{number}"))).collect();
    let arrived = Arc::new(AtomicU64::new(0));
    let seconds = world.block_on(async {
        let mut ports = Vec::new();
        for machine in &machines {
            let listener = machine.transport().listen(([127, 0, 0, 1], 7000).into()).await?;
            ports.push(listener.address());
            let host = machine.clone();
            let arrived = arrived.clone();
            machine.spawn(Box::pin(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    host.spawn(Box::pin(count(stream, arrived.clone())));
                }
            }));
        }
        for (machine, number) in machines.iter().zip(0..) {
            let mut streams = Vec::new();
            for (port, other) in ports.iter().zip(0..) {
                if other != number {
                    streams.push(machine.transport().connect(*port).await?);
                }
            }
            let host = machine.clone();
            let offset = every * number / nodes as u32;
            machine.spawn(Box::pin(async move {
                host.sleep(offset).await;
                loop {
                    for stream in &mut streams {
                        if stream.write_all(&EVENT).await.is_err() {
                            return;
                        }
                    }
                    host.sleep(every).await;
                }
            }));
        }
        let start = CpuTimer::start();
        world.sleep(virtual_time).await;
        Ok::<_, devts::Error>(start.seconds())
    })??;
    Ok((virtual_time.as_secs_f64() / seconds, arrived.load(Relaxed)))
}

async fn count(mut stream: Box<dyn Stream>, arrived: Arc<AtomicU64>) {
    let mut buffer = [0; 4096];
    while stream.read(&mut buffer).await.is_ok_and(|len| len > 0) {
        arrived.fetch_add(1, Relaxed);
    }
}

fn main() -> Result {
    devts_harness::huge_pages::enable();
    let sizes: Vec<u64> = std::env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    if !sizes.is_empty() {
        return sizes.into_iter().try_for_each(idle);
    }
    let busy = Duration::from_secs(60);
    let only = std::env::args().nth(1).is_some_and(|which| which == "busy");
    let (speed, delivered) = measure(20, Some(Duration::from_millis(200)), busy)?;
    println!(
        "20 nodes, 100 events per second in total: {speed:.0} x real time ({delivered} deliveries in {busy:?})"
    );
    let (speed, arrived) = measure_bare(20, Duration::from_millis(200), busy)?;
    println!("the same traffic over plain streams: {speed:.0} x real time ({arrived} arrivals)");
    if only {
        return Ok(());
    }
    let (speed, _) = measure(64, None, busy)?;
    println!("64 idle nodes in a full mesh: {speed:.0} x real time");
    Ok(())
}

/// Measures an idle cluster and prints the result.
fn idle(nodes: u64) -> Result {
    let begun = CpuTimer::start();
    let (speed, _) = measure(nodes, None, Duration::from_secs(60))?;
    let all = begun.seconds();
    println!("{nodes} idle nodes: {speed:.1} x real time; {all:.0} s of CPU time in total; {}", peak());
    Ok(())
}

/// Returns the peak memory usage of this process, if the kernel reports it.
fn peak() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or("peak memory unavailable").to_owned()
}
