//! One of the three processes of a side. It responds to each line on stdin with one line.

use super::floor;
use super::machines::{Count, MARKING_BYTES, NoEngine};
use super::protocol::{Call, LEADS, Load, Sample, Setup, Side, Waiters};
use super::waiting::Waiting;
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::lines::{self, decode};
use crate::meter;
use crate::place::Place;
use crate::stress::member::disk::with_fsyncs_of;
use devts_nodes::store::{OnDisk, Store, StoreHandle, status};
use devts_rt::Runtime;
use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// The subcommand that starts a member.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("store-side", run);

/// How long a load runs.
const TIME: Duration = Duration::from_millis(1500);
/// This many local reads are timed together, because each takes little longer than reading the clock.
const LOCAL_READS: u32 = 100;

static NUMBER: Mutex<u64> = Mutex::new(0);

#[derive(Clone)]
pub(super) enum Member {
    FloorLeader(floor::Leader),
    FloorFollower,
    Machine(StoreHandle<Count>),
    DiskMachine(StoreHandle<OnDisk<NoEngine>>),
    Map(StoreHandle),
}

fn run(flags: &Flags) -> Result {
    let setup: Setup = decode(&flags.required::<String>("SETUP")?)?;
    Host::TokioMulti.run(async move |runtime| {
        let member = Member::start(&setup, &runtime).await?;
        while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
            match line?.trim() {
                LEADS => println!("{}", member.leads().await),
                load => lines::print(&member.run(decode(load)?, &runtime).await?),
            }
        }
        Ok(())
    })
}

impl Member {
    async fn start(setup: &Setup, runtime: &Arc<dyn Runtime>) -> Result<Member> {
        let Setup { side, fsync } = *setup;
        let place = Place::from_env()?;
        let Place { index, ref directory, .. } = place;
        let addresses = Vec::from_iter(place.seeds.split(',').map(String::from));
        let store = || -> Result<Store> {
            let disk = runtime.disk(directory)?;
            Ok(Store::on(if fsync.is_zero() { disk } else { with_fsyncs_of(fsync, disk) }))
        };
        Ok(match side {
            Side::Floor if index == 0 => {
                Member::FloorLeader(floor::Leader::start(directory, &addresses[1..])?)
            }
            Side::Floor => floor::follow(directory, &addresses[index]).map(|()| Member::FloorFollower)?,
            Side::Machine => Member::Machine(place.join(store()?.machine(), runtime).await?.into()),
            Side::DiskMachine => {
                let store = store()?.disk_machine(NoEngine::default());
                Member::DiskMachine(place.join(store, runtime).await?.into())
            }
            Side::Map => Member::Map(place.join(store()?, runtime).await?.into()),
        })
    }

    async fn leads(&self) -> bool {
        let node: &devts::Cluster = match self {
            Member::FloorLeader(_) => return true,
            Member::FloorFollower => return false,
            Member::Machine(store) => store.node(),
            Member::DiskMachine(store) => store.node(),
            Member::Map(store) => store.node(),
        };
        let statuses = status(node).await;
        statuses
            .iter()
            .any(|(id, status)| *id == node.id() && status.as_ref().is_ok_and(|status| status.leads))
    }

    async fn commit(&self, writer: usize, text: String) -> Result {
        match self {
            Member::FloorLeader(leader) => leader.commit(text).await?,
            Member::FloorFollower => return Err("only the leader of the floor takes commands".into()),
            Member::Machine(store) => _ = store.apply(text).await?,
            Member::DiskMachine(store) => _ = store.apply(text).await?,
            Member::Map(store) => _ = store.put(writer.to_string(), text).await?,
        }
        Ok(())
    }

    async fn call(&self, caller: usize, call: Call) -> Result {
        match (self, call) {
            (_, Call::Write { bytes }) => self.commit(caller, "x".repeat(bytes)).await?,
            (_, Call::ReadMutex) => _ = black_box(*NUMBER.lock().expect("no holder panics")),
            (Member::Machine(store), Call::ReadLocal) => {
                _ = black_box(store.read_local(|count| count.0).await?)
            }
            (Member::Machine(store), Call::Read) => _ = store.read(|count| count.0).await?,
            (Member::DiskMachine(store), Call::Read) => store.barrier().await?,
            (Member::Map(store), Call::Read) => _ = store.get(&caller.to_string()).await?,
            _ => return Err("this side has no such read".into()),
        }
        Ok(())
    }

    /// Calls at least once, and until the end of `during`. Returns the latency of each [`group`].
    async fn repeat(&self, caller: usize, call: Call, during: Range<Instant>) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        let mut called = during.start;
        while latencies.is_empty() || called < during.end {
            for _ in 0..group(call) {
                self.call(caller, call).await?;
            }
            let now = Instant::now();
            latencies.push(now - std::mem::replace(&mut called, now));
        }
        Ok(latencies)
    }

    async fn run(&self, load: Load, runtime: &Arc<dyn Runtime>) -> Result<Sample> {
        let waiters = if let Load::WriterBeside(waiters) = load { waiters } else { Waiters::None };
        let waiting = Waiting::start(self, waiters).await?;
        let cpu_at_start = meter::cpu();
        let start = Instant::now();
        let (callers, call, gap, end) = match load {
            Load::Callers(callers, call) => (callers, call, Duration::ZERO, start + TIME),
            Load::WriterBeside(_) => (1, Call::Write { bytes: MARKING_BYTES }, Duration::ZERO, start + TIME),
            Load::Rate(rate, call) => {
                ((TIME * rate).as_secs() as usize, call, Duration::from_secs(1) / rate, start)
            }
        };
        let (done, results) = async_channel::bounded(callers);
        let member = self.clone();
        let runtime = runtime.clone();
        // The timers of the runtime are too coarse for the gaps.
        spawn_blocking(move || {
            for (caller, (member, done)) in std::iter::repeat_n((member, done), callers).enumerate() {
                std::thread::sleep((gap * caller as u32).saturating_sub(start.elapsed()));
                let during = Instant::now()..end;
                runtime.spawn(Box::pin(async move {
                    _ = done.send(member.repeat(caller, call, during).await).await
                }));
            }
        });
        let mut latencies = Vec::new();
        for _ in 0..callers {
            latencies.push(results.recv().await??);
        }
        let elapsed = start.elapsed();
        let cpu = meter::cpu() - cpu_at_start;
        let mut latencies = latencies.concat();
        latencies.sort_unstable();
        let group = f64::from(group(call));
        let micros = |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e6 / group;
        let calls = latencies.len() as f64 * group;
        Ok(Sample {
            rate: calls / elapsed.as_secs_f64(),
            median_micros: micros(50),
            p99_micros: micros(99),
            cpu_micros: cpu.as_secs_f64() * 1e6 / calls,
            wake_ups: waiting.wake_ups() as f64 / calls,
        })
    }
}

/// Returns the number of calls that are timed together.
fn group(call: Call) -> u32 {
    if matches!(call, Call::ReadLocal | Call::ReadMutex) { LOCAL_READS } else { 1 }
}
