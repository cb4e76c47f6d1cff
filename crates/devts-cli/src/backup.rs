//! `devts backup`: saves the data of a cluster's `Kv` and `Store` nodes to a file.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::files;
use crate::output::note;
use devts::errors::RequestError;
use devts_nodes::backup::{BackupError, Backups};
use std::path::PathBuf;

/// Back up the sessions, maps, queues, leases and state machines of a cluster to a file
///
/// The file covers all `Kv` and `Store` nodes, or only the kind given with `--via`. The command prints to
/// stderr what the file contains, and which node kinds it omits. `devts restore` restores it.
#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    access: Access,
    /// Output file. A new file is readable only by you. An existing file is replaced atomically and keeps its
    /// permissions
    file: PathBuf,
    /// Read each store from its most recent running replica. This needs no quorum, but may miss writes
    #[arg(long)]
    stale: bool,
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.back_up(guest).await).await
    }

    async fn back_up(&self, guest: &Guest) -> Result<(), Failure> {
        let backups = backups(guest, &self.access);
        let taken = if self.stale { backups.take_stale().await } else { backups.take().await };
        let backup = taken.map_err(|error| match &error {
            BackupError::Request { kind, source: RequestError::Remote { text, .. } } if !self.stale => {
                Failure::other(format!(
                    "cannot back up `{kind}`: {text}. If the store has lost its quorum, pass `--stale`"
                ))
            }
            _ => explain(error).context("cannot take a backup"),
        })?;
        let contents = backup.to_string();
        files::replace(&self.file, &backup.into_bytes()).map_err(|error| {
            Failure::other(format!("cannot write the backup {}: {error}", self.file.display()))
        })?;
        // The backup itself may have gone to stdout.
        contents.lines().for_each(note);
        Ok(())
    }
}

/// Returns a client for the node kinds and the instance that the command line selects.
pub(crate) fn backups(guest: &Guest, access: &Access) -> Backups {
    let backups = Backups::new(guest).within(access.timeout()).prefer(guest.hosts[0].address);
    match &guest.via {
        Some(kind) => backups.only(kind),
        None => backups,
    }
}

/// Converts an error into a failure with its exit code, and names the option that helps.
pub(crate) fn explain(error: BackupError) -> Failure {
    match error {
        BackupError::NoNodes => Failure::not_found(error),
        BackupError::Down { .. } => Failure::not_found(format!("{error} with `--via KIND`")),
        BackupError::NotEmpty { .. } => {
            Failure::other(format!("{error}, so nothing was changed. To discard that data, pass `--replace`"))
        }
        error => error.into(),
    }
}
