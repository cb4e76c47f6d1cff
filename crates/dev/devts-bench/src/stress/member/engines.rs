//! Two state machines and a plain node that sleep instead of working.

use super::costs;
use crate::stress::protocol::Part;
use devts::{Event, Node, Result};
use devts_nodes::store::{At, DiskMachine, Machine, Snapshot};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

static CALLS: AtomicU64 = AtomicU64::new(0);
static WORKED_NANOS: AtomicU64 = AtomicU64::new(0);

/// Blocks the thread for the cost of this many calls.
pub(super) fn work(calls: usize) {
    let start = Instant::now();
    std::thread::sleep(costs::get(Part::Engine) * calls as u32);
    record(calls, start);
}

fn record(calls: usize, start: Instant) {
    WORKED_NANOS.fetch_add(start.elapsed().as_nanos() as u64, Relaxed);
    CALLS.fetch_add(calls as u64, Relaxed);
}

pub(super) fn time_per_call() -> Option<Duration> {
    WORKED_NANOS.load(Relaxed).checked_div(CALLS.load(Relaxed)).map(Duration::from_nanos)
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SlowMachine {
    applied: u64,
}

impl Machine for SlowMachine {
    const NAME: &'static str = "slow-machine";
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: String, _: &mut At) {
        work(1);
        self.applied += 1;
    }
}

/// A storage engine that persists nothing, so it must not be restarted.
#[derive(Default)]
pub(super) struct SlowEngine {
    position: Option<Vec<u8>>,
}

impl DiskMachine for SlowEngine {
    const NAME: &'static str = "slow-engine";
    type Command = String;
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<()>> {
        work(batch.len());
        self.position = Some(position.into());
        Ok(vec![(); batch.len()])
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(std::iter::empty::<Result<Vec<u8>>>()))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        for record in snapshot {
            record?;
        }
        self.position = Some(position.into());
        Ok(())
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

#[derive(Debug, Serialize, Deserialize, Event)]
#[event("bench.work", reply = usize)]
pub(super) struct Work(pub(super) String);

/// A node whose handler waits, as it would for a database.
pub(super) struct SlowHandler;

#[devts::node("bench.slow-handler")]
impl Node for SlowHandler {
    #[on]
    async fn work(&mut self, work: Work) -> usize {
        let start = Instant::now();
        tokio::time::sleep(costs::get(Part::Engine)).await;
        record(1, start);
        work.0.len()
    }
}
