//! `transfer [MIB]`: measures a state transfer under load.
//!
//! A node with a state of the given size (256 MiB by default) emits ten thousand events a second while
//! another process joins it. The rig prints the duration of the transfer, the peak memory of both processes,
//! and the number of lost or duplicated events.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- transfer
//! ```

use crate::Rig;
use devts::handlers::Gap;
use devts::rt::Runtime;
use devts::{Bytes, Context, Error, Event, Node, Result};
use devts_examples::{argument, run, say};
use devts_harness::{Child, TIMEOUT};
use serde::{Deserialize, Serialize};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const RIG: Rig = Rig { name: "transfer", arguments: "[MIB]", main };

const MIB: usize = 1 << 20;
/// The interval between bursts of 100 events.
const TICK: Duration = Duration::from_millis(10);
/// How long the joiner keeps counting events after the state transfer.
const LISTENS: Duration = Duration::from_secs(3);

/// An event with a sequence number.
#[derive(Serialize, Deserialize, Event)]
#[event("transfer.tick")]
struct Tick(u64);

/// The state to transfer: a large value and the number of the last event that it includes.
#[derive(Serialize, Deserialize)]
struct State {
    value: Bytes,
    last: u64,
}

struct Store {
    state: State,
    /// The number of gaps and out-of-sequence events.
    wrong: u64,
    restored: Option<Instant>,
}

#[devts::node("transfer")]
impl Node for Store {
    #[on]
    fn tick(&mut self, Tick(number): Tick) {
        self.wrong += u64::from(number != self.state.last + 1);
        self.state.last = number;
    }

    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {
        self.wrong += 1;
    }

    #[snapshot]
    fn snapshot(&self) -> State {
        State { value: self.state.value.clone(), last: self.state.last }
    }

    #[restore]
    fn restore(&mut self, state: State) {
        self.state = state;
        self.restored = Some(Instant::now());
    }
}

impl Store {
    fn new(value: Vec<u8>) -> Store {
        Store { state: State { value: value.into(), last: 0 }, wrong: 0, restored: None }
    }

    fn emit(&mut self, cx: &mut Context<Self>) {
        for _ in 0..100 {
            match cx.emit(Tick(self.state.last + 1)) {
                Ok(()) => self.state.last += 1,
                Err(_) => return, // the buffer is full: the next burst continues here
            }
        }
    }
}

fn main() -> ExitCode {
    run(async |runtime| match std::env::args().nth(2).as_deref() {
        Some("join") => join(runtime, &argument::<String>(3, "SEED")?).await,
        Some(_) => give(runtime, argument(2, "MIB")?).await,
        None => give(runtime, 256).await,
    })
}

async fn give(runtime: Arc<dyn Runtime>, size: usize) -> Result {
    let node = devts::join((), Store::new(vec![7; size * MIB])).runtime(runtime.clone()).await?;
    node.with(|_, cx| cx.every(TICK, Store::emit)).await?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([RIG.name, "join", &node.address().to_string()]);
    let mut joiner = Child::adopt("the joiner", command.spawn()?);
    // Even a busy machine transfers one MiB per second.
    let deadline = Instant::now() + TIMEOUT + Duration::from_secs(size as u64);
    while joiner.exit_status().is_none() {
        if Instant::now() > deadline {
            return Err(Error::msg("the joiner has not completed the state transfer in time"));
        }
        node.with(|_, _| ()).await?;
        runtime.sleep(TICK).await;
    }
    say(format_args!("donor: a state of {size} MiB, {}", memory()));
    if joiner.wait()?.success() {
        Ok(())
    } else {
        Err(Error::msg("the joiner missed events or handled some twice"))
    }
}

async fn join(runtime: Arc<dyn Runtime>, seed: &str) -> Result {
    let start = Instant::now();
    let node = devts::join(seed, Store::new(Vec::new())).runtime(runtime.clone()).await?;
    let restored = loop {
        if let Some(restored) = node.with(|store, _| store.restored).await? {
            break restored;
        }
        runtime.sleep(TICK).await;
    };
    let first = node.with(|store, _| store.state.last).await?;
    runtime.sleep(LISTENS).await;
    let (size, last, wrong) =
        node.with(|store, _| (store.state.value.len(), store.state.last, store.wrong)).await?;
    let took = restored - start;
    let speed = size as f64 / 1e6 / took.as_secs_f64();
    say(format_args!("joiner: {} MiB in {took:.2?}, {speed:.0} MB/s, {}", size / MIB, memory()));
    say(format_args!("{} events since then, {wrong} lost or duplicated", last - first));
    node.stop().await?;
    if wrong == 0 && last > first { Ok(()) } else { Err(Error::msg("events are missing")) }
}

/// Describes the peak memory usage of this process, and how much of it is mapped from the binary and
/// libraries.
fn memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mib = |field: &str| {
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"))?;
        Some(kib.parse::<usize>().ok()? >> 10)
    };
    match mib("VmHWM:").zip(mib("RssFile:")) {
        Some((peak, code)) => format!("{peak} MiB peak memory, including {code} MiB of code"),
        None => "unknown peak memory".into(),
    }
}
