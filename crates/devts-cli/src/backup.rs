//! `devts backup`: saves the data of a cluster to a file.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::files::{self, AtomicFile};
use crate::output::note;
use devts::__private::founding::quote;
use devts::errors::RequestError;
use devts::toolkit::unblock_disk;
use devts_nodes::backup::{self, BackupError, Backups};
use futures_util::future::{Either, select};
use std::fmt::Display;
use std::fs::{self, File};
use std::path::PathBuf;
use std::pin::pin;

/// Back up the maps, queues, leases, state machines and node states of a cluster to a file
///
/// The file covers all `Kv` and `Store` nodes and all other nodes with a data directory, or only the kind
/// given with `--via`. If one of them is missing, the command fails and leaves an existing file as it is. It
/// prints to stderr what the file contains. `devts restore` restores it.
#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    access: Access,
    /// Output file. On Unix, only you can read a new file. An existing file is replaced atomically and keeps
    /// its permissions
    file: PathBuf,
    /// Read each store from its most recent running replica. This needs no quorum, but may miss writes. Also
    /// save a state whose gaps a stopped replica may fill
    #[arg(long)]
    stale: bool,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        // A signal drops the backup instead of terminating the process, so that its partial file is removed.
        let command =
            async |guest: &Guest| match select(pin!(devts::ctrl_c()), pin!(self.back_up(guest))).await {
                Either::Left(_) => Err(Failure::other("interrupted before the backup was complete")),
                Either::Right((result, _)) => result,
            };
        self.access.run_on_cluster(command).await
    }

    async fn back_up(&self, guest: &Guest) -> Result<(), Failure> {
        if let Some(via) = guest.via.as_ref().filter(|via| guest.hosts.iter().all(|host| host.kind != **via))
        {
            note(format!(
                "the instance at {} runs no `{via}`, so the others are queried",
                guest.hosts[0].address
            ));
        }
        let atomic = AtomicFile::of(&self.file).map_err(|error| self.cannot_write(error))?;
        // The checksum is at the start of the file, so a pipe gets nothing until the backup is complete.
        let mut spool = if atomic.is_none() { files::spool() } else { None };
        let file = atomic.as_ref().map(|atomic| &atomic.file).or(spool.as_ref());
        let mut taken = self.take(guest, file.map(File::try_clone).transpose()?).await;
        if let Err(BackupError::File { why }) = &taken
            && spool.is_some()
        {
            files::note_spool_error(why);
            spool = None;
            taken = self.take(guest, None).await;
        }
        let backup = taken.map_err(|error| self.cannot_take(error))?;
        let contents = backup.to_string();
        let path = self.file.clone();
        let written = unblock_disk(guest, move || match (atomic, spool) {
            (Some(atomic), _) => atomic.commit(),
            (None, Some(spool)) => files::drain(spool, &path),
            (None, None) => fs::write(path, backup.into_bytes()),
        });
        written.await.map_err(|error| self.cannot_write(error))?;
        // The backup itself may have gone to stdout.
        contents.lines().for_each(note);
        Ok(())
    }

    async fn take(&self, guest: &Guest, file: Option<File>) -> Result<backup::Backup, BackupError> {
        let backups = backups(guest, &self.access);
        match file {
            Some(file) if self.stale => backups.take_stale_into(Box::new(file)).await,
            Some(file) => backups.take_into(Box::new(file)).await,
            None if self.stale => backups.take_stale().await,
            None => backups.take().await,
        }
    }

    fn cannot_take(&self, error: BackupError) -> Failure {
        match &error {
            BackupError::Request { kind, source: RequestError::Remote { text, .. } } if !self.stale => {
                Failure::other(format!(
                    "cannot back up `{kind}`: {text}. If the store has lost its quorum, pass `--stale`"
                ))
            }
            BackupError::File { why } => self.cannot_write(why),
            BackupError::Down { kind } => Failure::not_found(format!(
                "cannot take a backup: {error}. If you have removed that kind from the program, run \
                 `devts retire {} {}`",
                self.access.arguments(),
                quote(kind)
            )),
            _ => explain(error).context("cannot take a backup"),
        }
    }

    fn cannot_write(&self, why: impl Display) -> Failure {
        Failure::other(format!("cannot write the backup {}: {why}", self.file.display()))
    }
}

/// Returns a client for the node kinds and the instance that the command line selects.
pub(crate) fn backups(guest: &Guest, access: &Access) -> Backups {
    let backups = Backups::new(guest).within(access.timeout()).prefer(guest.hosts[0].address);
    let backups = backups.on_progress(|line| note(line));
    match &guest.via {
        Some(kind) => backups.only(kind),
        None => backups,
    }
}

/// Converts an error into a failure with its exit code, and names the option that helps.
pub(crate) fn explain(error: BackupError) -> Failure {
    match error {
        BackupError::NoNodes | BackupError::Down { .. } => Failure::not_found(error),
        BackupError::NotEmpty { .. } => {
            Failure::other(format!("{error}, so nothing was changed. To discard that data, pass `--replace`"))
        }
        error => error.into(),
    }
}
