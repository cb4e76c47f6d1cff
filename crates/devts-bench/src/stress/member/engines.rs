//! Two state machines and a plain node that sleep instead of working.

use super::costs;
use crate::stress::protocol::Part;
use devts::{Event, Node, Result};
use devts_nodes::store::{At, DiskMachine, Machine, Snapshot};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SlowMachine {
    applied: u64,
}

impl Machine for SlowMachine {
    const NAME: &'static str = "slow-machine";
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: String, _: &mut At) {
        costs::pay(Part::Engine, 1);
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
        costs::pay(Part::Engine, batch.len());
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
        tokio::time::sleep(costs::get(Part::Engine)).await;
        work.0.len()
    }
}
