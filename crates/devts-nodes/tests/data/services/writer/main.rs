//! `writer DIRECTORY`: writes a sample of a release's stored data. The script `../write` builds and runs it.
//!
//! Three instances run in the simulator, so a sample depends on no real date, host or port. They write one
//! batch of data, move it to checkpoints, write another, take a backup, and are killed right after a login.

#[cfg(not(feature = "before_0_1_6"))]
mod absence;
mod batch;
mod common;
#[cfg(not(feature = "v0_1_0"))]
mod extras;
#[cfg(not(feature = "before_0_1_3"))]
mod incidents;
#[cfg(not(feature = "before_0_1_4"))]
mod kept_id;
#[cfg(not(feature = "before_0_1_2"))]
mod notes;
#[cfg_attr(feature = "before_0_1_2", path = "before_0_1_2.rs")]
mod own_data;
#[cfg_attr(feature = "v0_1_0", path = "only_0_1_0.rs")]
#[cfg_attr(not(feature = "v0_1_0"), path = "since_0_1_1.rs")]
mod release;
#[cfg(not(feature = "before_0_1_3"))]
mod run_lengths;
#[cfg(not(feature = "before_0_1_2"))]
mod since_0_1_2;
#[cfg(not(feature = "before_0_1_3"))]
mod standalone;
#[cfg(not(feature = "before_0_1_2"))]
mod tags;

use common::{BATCHES, INSTANCES, Instances, Receipts, SECOND, Web};
use devts::sim::{Fault, Machine as Host, MachineId, World};
use devts::{Error, Result};
use devts_nodes::store::{Machine, StoreHandle};
use own_data::OwnData;
use release::Extras;
use std::fs;
use std::path::Path;

fn main() -> Result {
    let directory = std::env::args().nth(1).ok_or_else(|| Error::msg("usage: writer DIRECTORY"))?;
    fs::create_dir(&directory).map_err(|error| Error::msg(format!("cannot create {directory}: {error}")))?;
    #[cfg(not(feature = "before_0_1_3"))]
    incidents::write(&Path::new(&directory).join("incidents"))?;
    let world = World::new(1);
    world.block_on(write_sample(Instances::new(&world), directory.as_ref()))?
}

async fn write_sample(instances: Instances, directory: &Path) -> Result {
    let web = instances.start().await?;
    let mut writer = Writer { instances, web, receipts: Receipts::default() };
    writer.write_batch(BATCHES[0]).await?;
    writer.checkpoint().await?;
    writer.write_batch(BATCHES[1]).await?;
    fs::write(directory.join("backup"), writer.take_backup().await?)?;
    writer.leave_follower_behind().await?;
    // Since 0.1.1, a login is only in the file `log-tail` until the next fsync. The first one can share the
    // fsync of other records.
    for user in ["tail/first", "tail/second"] {
        writer.instances.sleep(SECOND / 4).await;
        writer.log_in(user).await?;
    }
    writer.write_unsynced_note().await?;
    for index in 0..INSTANCES {
        export(&writer.instances.host(index), &directory.join(format!("instance-{index}")))?;
    }
    Ok(fs::write(directory.join("receipts.json"), serde_json::to_string_pretty(&writer.receipts)? + "\n")?)
}

struct Writer {
    instances: Instances,
    web: Web,
    receipts: Receipts,
}

impl Writer {
    /// Moves everything that has been written to checkpoints.
    async fn checkpoint(&mut self) -> Result {
        // A restart makes each node with `.data(..)` write a checkpoint.
        for index in 0..INSTANCES {
            self.instances.0.process(index).expect("the instance is running").stop().await?;
            self.instances.0.apply(&Fault::kill(MachineId(index)))?;
        }
        self.web = self.instances.start().await?;
        // Within two minutes, each store folds its commands into the encoded state of its state machine.
        self.instances.sleep(130 * SECOND).await;
        self.checkpoint_store(self.web.services.store(), "queues").await?;
        self.checkpoint_extras().await?;
        self.checkpoint_own_data().await
    }

    /// Lengthens the journal of a store until every instance has replaced it with a checkpoint.
    async fn checkpoint_store<M: Machine>(&self, store: &StoreHandle<M>, directory: &str) -> Result {
        let checkpoints = |index| self.checkpoints(index, directory);
        let before: Vec<_> = (0..INSTANCES).map(checkpoints).collect();
        while (0..INSTANCES).any(|index| checkpoints(index) == before[index]) {
            store.put("padding", [b'.'; 2048]).await?;
        }
        store.delete("padding").await?;
        Ok(())
    }

    /// Returns the names of the checkpoints in the directory of a node.
    fn checkpoints(&self, index: usize, directory: &str) -> Vec<String> {
        let prefix = format!("data/{directory}/state-");
        let files = self.instances.host(index).disk().list();
        files.into_iter().filter(|name| name.starts_with(&prefix)).collect()
    }
}

/// Copies the data directory of a host, as a kill at this moment would leave it.
fn export(host: &Host, directory: &Path) -> Result {
    // The reserve is 4 MiB of filler that is never read.
    for name in host.disk().list().iter().filter(|name| !name.ends_with("/reserve")) {
        let path = directory.join(Path::new(name).strip_prefix("data")?);
        fs::create_dir_all(path.parent().expect("the path is below the directory"))?;
        fs::write(path, read(host, name)?)?;
    }
    Ok(())
}

fn read(host: &Host, name: &str) -> Result<Vec<u8>> {
    let file = host.disk().open(name)?;
    let mut bytes = vec![0; file.len()?.try_into()?];
    file.read_exact_at(0, &mut bytes)?;
    Ok(bytes)
}
