//! Checks the disk machine and the versioned state in a sample.

use super::common::{BATCHES, INSTANCES, SECOND};
use super::tags::TagsV1;
use super::{Sample, Source, copy_to_disks, has_own_data, samples};
use devts::sim::{SimCluster, World};
use devts::{Node, NodeHandle, Result};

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

/// The node `tags` as the program had it before its state got version 2.
#[derive(Default)]
struct FirstRelease(TagsV1);

#[devts::node("tags")]
impl Node for FirstRelease {
    #[snapshot]
    fn snapshot(&self) -> TagsV1 {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, tags: TagsV1) {
        self.0 = tags;
    }
}

/// The last node of an instance. The simulator chooses its id, so it cannot be one with stored data.
struct Web(NodeHandle<FirstRelease>);

#[devts::node("web")]
impl Node for Web {}

#[test]
fn earlier_program_reads_its_copy_of_a_versioned_state_of_every_release() {
    for sample in samples().iter().filter(|sample| has_own_data(sample)) {
        let world = World::new(2);
        let cluster = SimCluster::of_processes(&world, INSTANCES, async |process, _| {
            let tags = process.join(FirstRelease::default()).data(process.path("tags")?).await?;
            Result::Ok(process.join(Web(tags)))
        });
        let check = async {
            copy_to_disks(sample, |index| cluster.machine(index).unwrap())?;
            (0..INSTANCES).try_for_each(|index| cluster.start(index))?;
            world.sleep(30 * SECOND).await;
            // The other batch is an event that this program cannot read.
            let web = cluster.node(0).unwrap_or_else(|| panic!("cannot start: {:?}", cluster.broken()));
            let tags = web.with(|web, _| web.0.clone()).await?.with(|node, _| node.0.clone()).await?;
            assert_eq!(tags, [BATCHES[0].into()].into());
            Result::Ok(())
        };
        world.block_on(check).unwrap().unwrap();
    }
}
