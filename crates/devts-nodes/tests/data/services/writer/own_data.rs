//! The nodes that samples have since 0.1.2: a disk machine, and a node with a versioned state.

use super::notes::Notes;
use super::tags::Tags;
use devts::{NodeHandle, Process, Result};
use devts_nodes::store::{OnDisk, Store, StoreHandle};

#[derive(Clone)]
pub(super) struct OwnData {
    #[allow(dead_code, reason = "only the tests read it")]
    pub(super) engine: Notes,
    pub(super) notes: StoreHandle<OnDisk<Notes>>,
    pub(super) tags: NodeHandle<Tags>,
}

impl OwnData {
    pub(super) async fn start(process: &Process) -> Result<OwnData> {
        let engine = Notes::open(process.disk("engine")?)?;
        let notes = process.join(Store::on(process.disk("notes")?).disk_machine(engine.clone())).await?;
        let tags = process.join(Tags::default()).data(process.path("tags")?).await?;
        Ok(OwnData { engine, notes: notes.into(), tags })
    }
}
