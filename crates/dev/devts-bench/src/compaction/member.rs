//! One of the three processes. It responds to each [`Order`] on stdin with one line.

use super::TIMEOUT;
use super::protocol::{Encoding, MapKind, Order, Progress};
use super::records::{Command, Map, REPLAYS, Record, Records};
use super::writers::Writers;
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::lines::{decode, encode};
use crate::place::Place;
use devts::toolkit::to_cbor_unchecked;
use devts_nodes::store::{Store, StoreHandle};
use devts_rt::Runtime;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// The subcommand that starts a member.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("compaction-member", run);

/// The number of records in one command that fills the state.
const BATCH: u64 = 250;
const READ_RETRY_DELAY: Duration = Duration::from_millis(10);

fn run(flags: &Flags) -> Result {
    let map = decode(&flags.required::<String>("SETUP")?)?;
    Host::TokioMulti.run(async move |runtime| match map {
        MapKind::BTree => serve::<BTreeMap<String, Record>>(runtime).await,
        MapKind::Hash => serve::<HashMap<String, Record>>(runtime).await,
    })
}

async fn serve<M: Map>(runtime: Arc<dyn Runtime>) -> Result {
    let place = Place::from_env()?;
    let store = Store::on(devts::rt::directory(&place.directory)?).machine::<Records<M>>();
    let store = StoreHandle::from(place.join(store, &runtime).timeout(TIMEOUT).await?);
    let mut member = Member { store, writers: Writers::default() };
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let response = member.execute(decode(&line?)?).await?;
        println!("{response}");
    }
    Ok(())
}

struct Member<M: Map> {
    store: StoreHandle<Records<M>>,
    writers: Writers,
}

impl<M: Map> Member<M> {
    /// Returns the encoded response.
    async fn execute(&mut self, order: Order) -> Result<String> {
        Ok(match order {
            Order::Insert(numbers) => encode(&self.insert(numbers).await?),
            Order::StartWriters { random_seeds, records } => {
                for random_seed in random_seeds {
                    self.writers.start(self.store.clone(), random_seed, records);
                }
                encode(&())
            }
            Order::StopWriters => encode(&self.writers.stop().await?),
            Order::TakeProgress => {
                encode(&Progress { compactions: REPLAYS.swap(0, Relaxed), ..self.writers.take_progress()? })
            }
            Order::CountRecords => encode(&self.count_records().await?),
            Order::Encode => encode(&self.store.read_local(time_encoding).await??),
        })
    }

    async fn insert(&self, numbers: Range<u64>) -> Result {
        let end = numbers.end;
        let insert_batch = |first: u64| {
            self.writers.write(&self.store, move || Command::insert(first..end.min(first + BATCH)))
        };
        try_join_all(numbers.step_by(BATCH as usize).map(insert_batch)).await.map(drop)
    }

    /// Retries, because a restarted member may need longer to catch up than a read waits.
    async fn count_records(&self) -> Result<u64> {
        let started = Instant::now();
        loop {
            match self.store.read(|state| state.records.count() as u64).await {
                Err(_) if started.elapsed() < TIMEOUT / 2 => tokio::time::sleep(READ_RETRY_DELAY).await,
                outcome => return Ok(outcome?),
            }
        }
    }
}

fn time_encoding<M: Map>(state: &Records<M>) -> Result<Encoding> {
    let started = Instant::now();
    let encoded = to_cbor_unchecked(state)?;
    Ok(Encoding { bytes: encoded.len() as u64, duration: started.elapsed() })
}
