//! Opens the data directories and restores the backups that each release has written.
//!
//! The samples are in `tests/data/services`, where `write COMMIT` adds one. The simulated instances start
//! shortly before all TTLs, delays and timers expire, and the tests check the data before and after that.
#![allow(clippy::unwrap_used, reason = "this module is also the root of the test `samples`")]

#[path = "../../data/services/writer/absence.rs"]
#[allow(dead_code, reason = "only the writer starts the emitters")]
mod absence;
#[path = "../../data/services/writer/common.rs"]
mod common;
#[path = "../../data/services/writer/extras.rs"]
mod extras;
mod incidents;
#[path = "../../data/services/writer/kept_id.rs"]
mod kept_id;
mod maps;
#[path = "../../data/services/writer/notes.rs"]
#[allow(unexpected_cfgs, reason = "the writer has a feature for each earlier release")]
mod notes;
#[path = "../../data/services/writer/own_data.rs"]
mod own_data;
mod own_states;
#[path = "../../data/services/writer/run_lengths.rs"]
mod run_lengths;
#[path = "../../data/services/writer/standalone.rs"]
mod standalone;
mod stores;
#[path = "../../data/services/writer/tags.rs"]
mod tags;

use common::{BATCHES, INSTANCES, Instances, Receipts, SECOND, Web};
use devts::Result;
use devts::sim::{Machine, World};
use devts_nodes::backup::Backup;
use extras::Extras;
use own_data::OwnData;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn data_directories_of_every_release_open_whole() {
    check_every_release(Source::Directories);
}

#[test]
fn backups_of_every_release_are_restored_whole() {
    check_every_release(Source::Backup);
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Directories,
    Backup,
}

/// Returns the directory of each sample.
fn samples() -> Vec<PathBuf> {
    let mut samples = list(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/services"));
    samples.retain(|path| name(path).starts_with(char::is_numeric));
    assert!(samples.len() >= 7, "samples are missing: {samples:?}");
    samples
}

/// Returns whether a sample has a disk machine and a node with a versioned state.
fn has_own_data(sample: &Path) -> bool {
    !["0.1.0", "0.1.1"].contains(&name(sample))
}

fn check_every_release(source: Source) {
    for directory in samples() {
        eprintln!("checking the sample of {}", name(&directory));
        // With the writer's random seed, new processes and disks would get the ids of those in the sample.
        let world = World::new(2);
        let check = async { Sample::load(&world, &directory, source).await?.check().await };
        world.block_on(check).unwrap().unwrap();
    }
}

/// Instances of this version that run on the data of a release.
struct Sample {
    instances: Instances,
    web: Web,
    receipts: Receipts,
    source: Source,
    is_0_1_0: bool,
    has_own_data: bool,
}

impl Sample {
    async fn load(world: &World, directory: &Path, source: Source) -> Result<Sample> {
        let instances = Instances::new(world);
        if source == Source::Directories {
            for index in 0..INSTANCES {
                copy_to_disk(&directory.join(format!("instance-{index}")), &instances.host(index))?;
            }
        }
        instances.sleep(instances.time_to_deadline() - 20 * SECOND).await;
        let web = instances.start().await?;
        let mut receipts: Receipts = serde_json::from_slice(&fs::read(directory.join("receipts.json"))?)?;
        let is_0_1_0 = name(directory) == "0.1.0";
        if source == Source::Backup {
            let mut backups = web.services.backups();
            if is_0_1_0 {
                backups = backups.only("raft-store/queues"); // the file does not name its store
            }
            backups.restore(&Backup::from_bytes(fs::read(directory.join("backup"))?)?).await?;
            receipts.sessions.retain(|user, _| !user.starts_with("tail/")); // logged in after the backup
        }
        Ok(Sample { instances, web, receipts, source, is_0_1_0, has_own_data: has_own_data(directory) })
    }

    async fn check(&self) -> Result {
        // A backup of 0.1.0 contains only the store.
        let has_kv = !(self.is_0_1_0 && self.source == Source::Backup);
        self.instances.sleep(self.instances.time_to_deadline() - 3 * SECOND).await;
        if has_kv {
            self.check_sessions().await?;
            self.check_kv().await?;
        }
        self.check_store_map().await?;
        if self.has_own_data {
            self.check_disk_machine().await?;
            self.check_versioned_state().await?;
        }
        for batch in BATCHES {
            self.check_queues(batch).await?;
            if !self.is_0_1_0 {
                self.check_named_map(batch).await?;
                self.check_stream(batch).await?;
                self.check_alarms(batch, &["fired"]).await?;
            }
        }

        self.instances.sleep(self.instances.time_to_deadline() + 4 * SECOND).await;
        if has_kv {
            self.check_expiry().await?;
        }
        for batch in BATCHES {
            if !self.is_0_1_0 {
                self.check_alarms(batch, &["fired", "pending"]).await?;
                self.check_bulk_jobs_run(batch).await?;
            }
            self.check_jobs_run(batch).await?;
            self.check_lease(batch).await;
            self.check_schedule(batch).await?;
        }
        Ok(())
    }
}

/// Copies the directories of the nodes in `source` to the directory `data` of a host.
fn copy_to_disk(source: &Path, host: &Machine) -> Result {
    for node in list(source) {
        for file in list(&node) {
            host.disk().open(&format!("data/{}/{}", name(&node), name(&file)))?.append(&fs::read(&file)?)?;
        }
    }
    Ok(())
}

fn list(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}
