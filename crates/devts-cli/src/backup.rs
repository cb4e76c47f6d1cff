//! `devts backup`: a file with the map, the leases and the state of a `Store`.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::map::{Kind, explain, store};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

/// Writes all data of a cluster's `Store` nodes into a file
///
/// To begin a new store with it, start all nodes with empty directories, and one of them with this file there, named `backup`.
#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    access: Access,
    /// The file. An earlier one is replaced once the new one is whole
    file: PathBuf,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.visit(async |guest| self.back_up(guest).await).await
    }

    async fn back_up(&self, guest: &Guest) -> Result<(), Failure> {
        Kind::of(guest, true).await?; // fails at once if there is no such node
        let backup = store(guest, self.access.timeout()).await?.backup().await.map_err(explain)?;
        self.write(&backup).map_err(|error| {
            Failure::other(format!("cannot write the backup {}: {error}", self.file.display()))
        })
    }

    fn write(&self, backup: &[u8]) -> io::Result<()> {
        let file = fs::canonicalize(&self.file).unwrap_or_else(|_| self.file.clone()); // links stay
        if fs::metadata(&file).is_ok_and(|found| !found.is_file()) {
            return fs::write(file, backup); // a pipe, such as `/dev/stdout`
        }
        let mut new = file.clone().into_os_string();
        new.push(format!(".{}", std::process::id())); // another command may write the same backup
        let written =
            File::create(&new).and_then(|mut new| new.write_all(backup).and_then(|()| new.sync_all()));
        written.and_then(|()| fs::rename(&new, file)).inspect_err(|_| drop(fs::remove_file(&new)))
    }
}
