//! `devts backup`: saves the map, the leases and the state machine of a `Store` to a file.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::files;
use crate::map::{Kind, explain, store};
use std::path::PathBuf;

/// Back up the data of a cluster's `Store` nodes to a file
///
/// To restore, start all nodes with empty data directories, after placing this file in one of the directories
/// under the name `backup`.
#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    access: Access,
    /// Output file. An existing file is replaced atomically and keeps its permissions
    file: PathBuf,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.back_up(guest).await).await
    }

    async fn back_up(&self, guest: &Guest) -> Result<(), Failure> {
        Kind::of(guest, true).await?; // fail fast if the cluster has no `Store` node
        let backup = store(guest, self.access.timeout()).await?.backup().await.map_err(explain)?;
        files::replace(&self.file, &backup).map_err(|error| {
            Failure::other(format!("cannot write the backup {}: {error}", self.file.display()))
        })
    }
}
