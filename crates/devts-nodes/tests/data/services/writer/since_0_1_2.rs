//! The steps of the writer that need 0.1.2 or later.

use crate::Writer;
use crate::common::INSTANCES;
use crate::tags::Add;
use devts::Result;

/// The instance whose replica of the disk machine is behind the others.
const LAGGING: usize = INSTANCES - 1;

impl Writer {
    pub(crate) async fn write_own_data(&self, batch: &str) -> Result {
        let own_data = &self.web.own_data;
        own_data.notes.apply(batch.into()).await?;
        own_data.tags.emit(Add { tag: batch.into(), priority: 7 }).include_self().everywhere().await?;
        Ok(())
    }

    pub(crate) async fn checkpoint_own_data(&self) -> Result {
        self.checkpoint_store(&self.web.own_data.notes, "notes").await
    }

    /// Stops one replica of the disk machine. It misses a note that the others have only in their retained
    /// logs, because they take a checkpoint afterwards.
    pub(crate) async fn leave_follower_behind(&self) -> Result {
        let notes = &self.web.own_data.notes;
        // The retained log is as long as the journal between two checkpoints, so the replica may miss only a
        // part of that.
        for _ in 0..6 {
            notes.put("padding", [b'.'; 512]).await?;
        }
        self.instances.web(LAGGING).await?.own_data.notes.node().stop().await?;
        notes.apply("retained".into()).await?;
        let before: Vec<_> = (0..LAGGING).map(|index| self.checkpoints(index, "notes")).collect();
        while (0..LAGGING).any(|index| self.checkpoints(index, "notes") == before[index]) {
            notes.put("padding", [b'.'; 512]).await?;
        }
        notes.delete("padding").await?;
        Ok(())
    }

    /// Writes a note that is in the Raft log, and not yet in the files of the machine.
    pub(crate) async fn write_unsynced_note(&self) -> Result {
        Ok(self.web.own_data.notes.apply("unsynced".into()).await?)
    }
}
