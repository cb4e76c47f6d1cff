//! The compaction of a `Machine` that is a map of structs, on a single node.
//!
//! The state exceeds its `MAX_BYTES`, so the store compacts after every command, to measure whether the
//! command has freed enough space. The count therefore includes next to no replay, and does not depend on how
//! many commands make a compaction due otherwise.

use devts::{Bytes, Error, Result};
use devts_nodes::store::{At, Machine, Store, StoreError, StoreHandle};
use devts_sim::World;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// These encode to 4.5 MB. That is above the 4 MiB from which a store uses scratch files, and below the 32
/// MiB from which it compacts on a thread of its own.
pub(crate) const RECORDS: u64 = 18_000;
/// The simulated time in which a compaction completes. A run stays far below the minute between two samples,
/// which would add compactions of another kind.
const PAUSE: Duration = Duration::from_secs(1);
/// A Unix time in milliseconds, so that timestamps have their usual encoded size.
const CREATED: u64 = 1_700_000_000_000;

/// How often [`Command::Touch`] was applied: once by the running state, and once by the replay of a
/// compaction.
static TOUCHES: AtomicU64 = AtomicU64::new(0);

/// The record of `devts-bench compaction`, which encodes to about 250 bytes with its key.
#[derive(Serialize, Deserialize)]
struct Record {
    owner: String,
    content_type: String,
    data: Bytes,
    tags: BTreeSet<String>,
    version: u64,
    created: u64,
    modified: u64,
    /// Stays `None`. Each compaction has to confirm that an older binary could drop such a field.
    expires: Option<u64>,
}

fn entry(number: u64) -> (String, Record) {
    let record = Record {
        owner: format!("user-{:03}", number % 1000),
        content_type: "text/plain".into(),
        data: vec![number as u8; 100].into(),
        tags: [format!("zone-{}", number % 3), format!("tier-{}", number % 5)].into(),
        version: 0,
        created: CREATED,
        modified: CREATED,
        expires: None,
    };
    (format!("/tenants/{:02}/records/{number:08}", number % 100), record)
}

#[derive(Default, Serialize, Deserialize)]
struct Records {
    records: BTreeMap<String, Record>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Fill,
    /// Changes one record. A full state accepts only this command.
    Touch,
}

impl Machine for Records {
    const NAME: &'static str = "records";
    const MAX_BYTES: usize = 4 << 20;
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, command: Command, _at: &mut At) {
        match command {
            Command::Fill => self.records.extend((0..RECORDS).map(entry)),
            Command::Touch => {
                TOUCHES.fetch_add(1, Relaxed);
                self.records.values_mut().take(1).for_each(|record| record.version += 1);
            }
        }
    }

    fn makes_room(command: &Command) -> bool {
        matches!(command, Command::Touch)
    }
}

/// Compacts `records` records in total, which must be a multiple of [`RECORDS`].
pub(crate) async fn compact(world: &World, records: u64) -> Result {
    let host = world.machine("s1");
    let store = Store::on(devts::rt::Runtime::disk(&host, Path::new("store"))?).machine::<Records>();
    let store = StoreHandle::from(devts::join((), store).expect(1).runtime(host).await?);

    // The first command of a store is followed by a sample. That compaction measures the state and classifies
    // all its fields, which later compactions do not repeat.
    store.apply(Command::Fill).await?;
    world.sleep(PAUSE).await;

    let compactions = records / RECORDS;
    for _ in 0..compactions {
        store.apply(Command::Touch).await?;
        world.sleep(PAUSE).await;
    }
    check_compacted(&store, compactions).await
}

/// Fails unless the compactions have run and succeeded. A workload that skips them would look like a speedup.
async fn check_compacted(store: &StoreHandle<Records>, compactions: u64) -> Result {
    let replays = TOUCHES.load(Relaxed) - compactions;
    if replays != compactions {
        return Err(Error::msg(format!(
            "expected {compactions} compactions with a replay, but saw {replays}"
        )));
    }
    // After a failed compaction, the error would be another.
    match store.apply(Command::Fill).await {
        Err(StoreError::Full) => Ok(()),
        other => {
            Err(Error::msg(format!("expected a state above its `MAX_BYTES`, but a write returned {other:?}")))
        }
    }
}
