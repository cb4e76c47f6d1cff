//! One instance. It executes these commands, and stops when stdin closes.
//!
//! | command | effect |
//! |---|---|
//! | `ready`, `apply`, `lead` | waits until the instance is ready, has applied a command, or leads |
//! | `write COUNT PAUSE` | starts this many writers, which pause for so many milliseconds after each call |
//! | `finish` | stops the writers, and returns the microseconds of each call. Fails if a call has failed |
//! | `named` | returns when the feed first named the current leader, in microseconds since the Unix epoch |
//! | `votes` | returns whether the instance is a voter |

use super::delay;
use crate::child;
use devts::process::variable;
use devts::rt::Runtime;
use devts::{Error, FeedItem, Process, Result};
use devts_nodes::store::{At, Machine, Store, StoreHandle, status};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        self.0 += amount;
    }
}

pub(crate) fn wall_clock() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

pub(crate) async fn run(runtime: Arc<dyn Runtime>) -> Result {
    let process = Process::from_env()?.with_runtime(runtime.clone());
    let mut node = process.join(Store::on(process.disk("store")?).machine::<Counter>());
    if let Some((advertised, bound)) = variable("DEVTS_ADVERTISE")?.zip(variable("DEVTS_BIND")?) {
        node = node.transport(delay::Distant::new(&*runtime, advertised.parse()?, bound.parse()?)?);
    }
    let mut instance = Instance::new(process.clone(), node.await?.into());
    child::serve(async |command| instance.execute(command).await).await;
    process.stop().await
}

struct Instance {
    process: Process,
    store: StoreHandle<Counter>,
    named_at: Arc<AtomicU64>,
    is_writing: Arc<AtomicBool>,
    writers: Vec<async_channel::Receiver<Result<Vec<Duration>>>>,
}

impl Instance {
    fn new(process: Process, store: StoreHandle<Counter>) -> Instance {
        let named_at = Arc::<AtomicU64>::default();
        let recorded = named_at.clone();
        let mut leaders = store.watch_leader();
        store.node().spawn(async move {
            let mut term = 0;
            while let Some(change) = leaders.next().await {
                if let FeedItem::Item(Some(leader)) = change
                    && leader.term > std::mem::replace(&mut term, leader.term)
                {
                    recorded.store(wall_clock().as_micros() as u64, Relaxed);
                }
            }
        });
        Instance { process, store, named_at, is_writing: Arc::default(), writers: Vec::new() }
    }

    async fn execute(&mut self, command: &[&str]) -> Result<String> {
        let node = self.store.node().clone();
        match command {
            ["ready"] => {
                while self.process.ready().is_err() {
                    node.sleep(Duration::from_millis(10)).await;
                }
            }
            ["apply"] => self.store.apply(1).await?,
            ["lead"] => self.store.take_leadership().await?,
            ["write", count, pause] => {
                self.start_writers(count.parse()?, Duration::from_millis(pause.parse()?))
            }
            ["finish"] => return self.finish().await,
            ["named"] => return Ok(self.named_at.load(Relaxed).to_string()),
            ["votes"] => {
                let own = status(&node).await.into_iter().find(|(id, _)| *id == node.id());
                return Ok(own.ok_or_else(|| Error::msg("the node has no status"))?.1?.votes.to_string());
            }
            _ => return Err(Error::msg("the command is unknown")),
        }
        Ok(String::new())
    }

    fn start_writers(&mut self, count: usize, pause: Duration) {
        self.is_writing.store(true, Relaxed);
        for _ in 0..count {
            let (sender, outcome) = async_channel::bounded(1);
            let times = write(self.store.clone(), pause, self.is_writing.clone());
            self.store.node().spawn(async move { _ = sender.send(times.await).await });
            self.writers.push(outcome);
        }
    }

    async fn finish(&mut self) -> Result<String> {
        self.is_writing.store(false, Relaxed);
        let mut micros = Vec::new();
        for writer in self.writers.drain(..) {
            micros.extend(writer.recv().await??.iter().map(|time| time.as_micros().to_string()));
        }
        Ok(micros.join(" "))
    }
}

/// Returns how long each call has taken.
async fn write(
    store: StoreHandle<Counter>,
    pause: Duration,
    is_writing: Arc<AtomicBool>,
) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    while is_writing.load(Relaxed) {
        let started = Instant::now();
        store.apply(1).await?;
        times.push(started.elapsed());
        if !pause.is_zero() {
            store.node().sleep(pause).await;
        }
    }
    Ok(times)
}
