//! Prepares the files of the node that is about to found a store, and protects those of another store.

use super::Worker;
use crate::disk_machine::engine::{Engine, Postponed};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::blob::Blob;
use crate::support::logging::log_line;
use log::Level;

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::founding";

const FOREIGN_FILES: &str = "the files of the state machine hold the data of another store, so this node stops \
    instead of overwriting them. Check the paths of these files and of the store's directory. To give up their \
    data, move the files away and restart the node";

#[derive(Debug, Default)]
pub(super) enum Founding {
    /// The present files would become the initial state.
    #[default]
    FromFiles,
    /// This image of a backup would become the initial state.
    FromBackup(Blob),
    Preparing,
    Prepared,
}

impl Worker {
    /// Sets the image from which this node would found a store.
    pub(in crate::server) fn set_backup_image(&mut self, image: Option<Blob>) {
        self.founding = image.map_or(Founding::FromFiles, Founding::FromBackup);
    }

    /// Returns the size of the machine's snapshot, if its files could become the initial state of a store.
    pub(in crate::server) fn initial_size(&self) -> Option<u64> {
        self.initial_size.filter(|_| self.files.applied.index == 0)
    }
}

/// Returns the measured size of a snapshot, or warns that the files count as empty.
pub(super) fn size_or_empty(measured: Result<u64, Postponed>, cx: &Cx) -> u64 {
    measured.unwrap_or_else(|Postponed(why)| {
        let text = format!(
            "cannot read the files of the state machine, so they count as empty, and those of another node can \
             replace them: {why}"
        );
        log_line(cx, Level::Warn, LOG_TARGET, text);
        0
    })
}

impl Server {
    /// Warns if an image of `len` bytes is about to replace what looks like a database for an import. The
    /// node does not stop, because new files can also be larger than a state from which rows were deleted.
    pub(super) fn warn_of_missed_import(&self, len: u64, cx: &Cx) {
        if self.worker.files.applied.founder.is_none()
            && self.worker.initial_size.is_some_and(|size| size > len)
        {
            let text = "replacing the files of the state machine with the smaller state of the existing store. \
                        A database is imported only if its instance takes part in the first start of a store";
            log_line(cx, Level::Warn, LOG_TARGET, text);
        }
    }

    /// Returns whether this node's state machine is ready for it to found a store. If not, starts to prepare
    /// it.
    pub(in crate::server) fn prepare_founding(&mut self, cx: &mut Cx) -> bool {
        if !self.machine_type.is_on_disk() || matches!(self.worker.founding, Founding::Prepared) {
            return true;
        }
        let founder = self.me;
        let finish = move |server: &mut Server, cx: &mut Cx, prepared| match prepared {
            _ if server.me != founder => {} // a restore has replaced the disk in the meantime
            Ok(()) => server.worker.founding = Founding::Prepared,
            Err(Postponed(why)) => server.halt(format!("cannot restore the backup: {why}"), cx),
        };
        match std::mem::replace(&mut self.worker.founding, Founding::Preparing) {
            Founding::Preparing | Founding::Prepared => {}
            Founding::FromFiles if self.has_foreign_files() => self.halt(FOREIGN_FILES.into(), cx),
            Founding::FromFiles => {
                self.run_job(cx, move |engine| engine.assign_to(Some(founder)).map(Ok), finish)
            }
            Founding::FromBackup(image) => {
                let transfer = self.begin_transfer(cx);
                transfer.add_received(image.len());
                let install =
                    move |engine: &mut Engine| engine.install(transfer.track(image), founder, false);
                self.run_job(cx, install, finish);
            }
        }
        false
    }

    /// Stops the node if a snapshot would overwrite the data of another store, and no restore has asked for
    /// that.
    pub(in crate::server) fn protect_foreign_files(&mut self, cx: &Cx) {
        if self.replica.is_some() && self.has_foreign_files() && !self.replacement.has_received {
            self.halt(FOREIGN_FILES.into(), cx);
        }
    }

    /// Files that name this disk as their founder are left over from its own interrupted bootstrap.
    fn has_foreign_files(&self) -> bool {
        let position = self.worker.files.applied;
        position.index > 0 && position.founder != self.founder() && position.founder != Some(self.me)
    }
}
