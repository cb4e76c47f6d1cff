//! Checks the disk machine and the versioned state in a sample.

use super::common::{BATCHES, INSTANCES};
use super::{Sample, Source};
use devts::Result;

impl Sample {
    pub(super) async fn check_disk_machine(&self) -> Result {
        let after_backup: &[&str] = match self.source {
            Source::Directories => &["retained", "unsynced"],
            Source::Backup => &[],
        };
        for index in 0..INSTANCES {
            let own_data = self.instances.web(index).await?.own_data;
            own_data.notes.barrier().await?;
            let contents = own_data.engine.contents.get();
            assert_eq!(contents.notes, [&BATCHES, after_backup].concat(), "instance {index}");
            // A replica needs a snapshot if it rejects its position, or if the retained log is unreadable.
            assert_eq!(contents.has_installed, self.source == Source::Backup, "instance {index}");
        }
        Ok(())
    }

    pub(super) async fn check_versioned_state(&self) -> Result {
        for index in 0..INSTANCES {
            let tags = self.instances.web(index).await?.own_data.tags.with(|tags, _| tags.0.clone()).await?;
            assert_eq!(tags, BATCHES.map(|batch| (batch.into(), 7)).into(), "instance {index}");
        }
        Ok(())
    }
}
