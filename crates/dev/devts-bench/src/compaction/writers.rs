//! The load of one member: tasks that each keep one write in flight.

use super::protocol::Progress;
use super::records::{Command, Map, Records};
use crate::Result;
use devts_nodes::store::StoreHandle;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const RETRY_DELAY: Duration = Duration::from_millis(10);
/// A write that still fails after this time aborts the benchmark.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Writers {
    tasks: JoinSet<Result>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    is_stopping: AtomicBool,
    writes: AtomicU64,
    retries: AtomicU64,
    slowest_micros: AtomicU64,
}

impl Writers {
    /// Starts a writer that updates random records among the first `records`.
    pub(super) fn start<M: Map>(&mut self, store: StoreHandle<Records<M>>, random_seed: u64, records: u64) {
        let shared = self.shared.clone();
        self.tasks.spawn(async move {
            let mut random = DefaultHasher::new();
            while !shared.is_stopping.load(Relaxed) {
                random_seed.hash(&mut random);
                let number = random.finish() % records;
                shared.write(&store, || Command::update(number)).await?;
            }
            Ok(())
        });
    }

    /// Applies one command. It must be idempotent, because it may be retried.
    pub(super) async fn write<M: Map>(
        &self,
        store: &StoreHandle<Records<M>>,
        command: impl Fn() -> Command,
    ) -> Result {
        self.shared.write(store, command).await
    }

    pub(super) async fn stop(&mut self) -> Result {
        self.shared.is_stopping.store(true, Relaxed);
        while let Some(outcome) = self.tasks.join_next().await {
            outcome??;
        }
        Ok(())
    }

    /// Returns the writes since the previous call, or the error of a writer that has given up.
    pub(super) fn take_progress(&mut self) -> Result<Progress> {
        if let Some(outcome) = self.tasks.try_join_next() {
            outcome??;
        }
        Ok(Progress {
            writes: self.shared.writes.swap(0, Relaxed),
            retries: self.shared.retries.swap(0, Relaxed),
            slowest_write: Duration::from_micros(self.shared.slowest_micros.swap(0, Relaxed)),
            ..Progress::default()
        })
    }
}

impl Shared {
    /// Retries failed attempts, because a stall that causes an election is a result and not an error.
    async fn write<M: Map>(&self, store: &StoreHandle<Records<M>>, command: impl Fn() -> Command) -> Result {
        let started = Instant::now();
        while let Err(error) = store.apply(command()).await {
            if started.elapsed() > WRITE_TIMEOUT {
                return Err(format!("a write has failed for {WRITE_TIMEOUT:?}: {error}").into());
            }
            self.retries.fetch_add(1, Relaxed);
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.writes.fetch_add(1, Relaxed);
        self.slowest_micros.fetch_max(started.elapsed().as_micros() as u64, Relaxed);
        Ok(())
    }
}
