//! State machines that only count bytes, so that the measured time is that of the library.

use devts::{Event, Result};
use devts_nodes::store::{At, DiskMachine, Machine, Snapshot};
use serde::{Deserialize, Serialize};

/// Only a command of this size marks a key and announces an event, so that the other measurements do not pay
/// for that.
pub(super) const MARKING_BYTES: usize = 100;
pub(super) const MARKED_KEY: &str = "count";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Count(pub(super) u64);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("count.added")]
pub(super) struct Added(String);

impl Count {
    fn add(&mut self, text: &str, at: &At) -> u64 {
        if text.len() == MARKING_BYTES {
            at.announce(MARKED_KEY, || Added(text.into()));
        }
        self.0 += text.len() as u64;
        self.0
    }
}

impl Machine for Count {
    const NAME: &'static str = "count";
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, text: String, at: &mut At) -> u64 {
        if text.len() == MARKING_BYTES {
            at.mark_changed(MARKED_KEY);
        }
        self.add(&text, at)
    }
}

/// A storage engine that costs nothing. It persists nothing either, so it must not be restarted.
#[derive(Default)]
pub(super) struct NoEngine {
    count: Count,
    position: Option<Vec<u8>>,
}

impl DiskMachine for NoEngine {
    const NAME: &'static str = "no-engine";
    type Command = String;
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<(String, At)>, position: &[u8]) -> Result<Vec<u64>> {
        self.position = Some(position.into());
        Ok(batch.iter().map(|(text, at)| self.count.add(text, at)).collect())
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new([Ok(self.count.0.to_string().into_bytes())].into_iter()))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        for record in snapshot {
            self.count = Count(String::from_utf8(record?)?.parse()?);
        }
        self.position = Some(position.into());
        Ok(())
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}
