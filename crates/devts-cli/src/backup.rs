//! `devts backup`: a file with the map, the leases and the state of a `Store`.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::files;
use crate::map::{Kind, explain, store};
use std::path::PathBuf;

/// Writes all data of a cluster's `Store` nodes into a file
///
/// To begin a new store with it, start all nodes with empty directories, and one of them with this file there, named `backup`.
#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    access: Access,
    /// The file. An existing file is replaced atomically and keeps its permissions
    file: PathBuf,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.visit(async |guest| self.back_up(guest).await).await
    }

    async fn back_up(&self, guest: &Guest) -> Result<(), Failure> {
        Kind::of(guest, true).await?; // fails at once if there is no such node
        let backup = store(guest, self.access.timeout()).await?.backup().await.map_err(explain)?;
        files::replace(&self.file, &backup).map_err(|error| {
            Failure::other(format!("cannot write the backup {}: {error}", self.file.display()))
        })
    }
}
