//! One instance, with a plain node and a store. It responds to each command with a number.

use crate::child;
use devts::{Context, Error, Event, Node, NodeHandle, Process, Result};
use devts_nodes::store::{At, DiskMachine, OnDisk, Snapshot, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(50);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// While it is set, the state machine and the handler of [`Block`] do not return.
static HANGS: AtomicBool = AtomicBool::new(false);

#[derive(Serialize, Deserialize, Event)]
#[event("desk.block")]
struct Block;

#[derive(Serialize, Deserialize, Event)]
#[event("desk.visited")]
struct Visited;

/// Counts the visits at other instances.
#[derive(Default)]
struct Desk(u64);

#[devts::node("desk")]
impl Node for Desk {
    #[on]
    async fn block(&mut self, _: Block, cx: &mut Context<Self>) {
        while HANGS.load(Relaxed) {
            cx.sleep(PAUSE).await;
        }
    }

    #[on]
    fn visited(&mut self, _: Visited) {
        self.0 += 1;
    }
}

/// Counts its commands. It stores nothing, because no instance restarts.
#[derive(Default)]
struct Tally {
    position: Option<Vec<u8>>,
    count: u64,
}

impl DiskMachine for Tally {
    const NAME: &'static str = "tally";
    type Command = ();
    type Reply = u64;

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.position.clone())
    }

    fn apply(&mut self, batch: Vec<((), At)>, position: &[u8]) -> Result<Vec<u64>> {
        while HANGS.load(Relaxed) {
            std::thread::sleep(PAUSE);
        }
        let replies = (self.count + 1..).take(batch.len()).collect();
        self.count += batch.len() as u64;
        self.position = Some(position.into());
        Ok(replies)
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new([Ok(self.count.to_string().into())].into_iter()))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        for record in snapshot {
            self.count = String::from_utf8(record?)?.parse()?;
        }
        self.position = Some(position.into());
        Ok(())
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

struct Instance {
    process: Process,
    desk: NodeHandle<Desk>,
    tally: StoreHandle<OnDisk<Tally>>,
}

pub(super) fn main() -> Result {
    child::run(async |process| {
        let desk = process.join(Desk::default()).await?;
        let tally = process.join(Store::on(process.disk("tally")?).disk_machine(Tally::default())).await?;
        let instance = Instance { process, desk, tally: tally.into() };
        child::serve(async |command| Ok(instance.execute(command[0]).await?.to_string())).await;
        Ok(())
    })
}

impl Instance {
    async fn execute(&self, command: &str) -> Result<u64> {
        match command {
            "ready" => self.process.ready()?,
            "serves" => self.process.can_serve()?,
            "hang" => {
                HANGS.store(true, Relaxed);
                self.desk.send(self.desk.id(), Block).await?;
            }
            "heal" => HANGS.store(false, Relaxed),
            "visit" => self.desk.emit(Visited).everywhere().timeout(CONFIRMATION_TIMEOUT).await?,
            "visits" => return Ok(self.desk.with(|desk, _| desk.0).await?),
            "count" => return Ok(self.tally.apply(()).await?),
            _ => return Err(Error::msg("unknown command")),
        }
        Ok(0)
    }
}
