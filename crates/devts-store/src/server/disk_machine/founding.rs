//! Prepares the files of the node that is about to found a store, and protects those of another store.

use super::Worker;
use super::installing::Installation;
use crate::disk_machine::engine::{Engine, Postponed};
use crate::raft::placement::InitialFiles;
use crate::rules::files::are_foreign;
use crate::server::Server;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::life_cycle::epoch::Turn;
use crate::server::life_cycle::phase::Fault;
use crate::server::life_cycle::restore::replace::Replacement;
use crate::server::member::Member;
use crate::storage::blob::Blob;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use log::Level;

const FOREIGN_FILES: &str = "the files of the state machine hold the data of another store, so this node stops \
    instead of overwriting them. Check the paths of these files and of the store's directory. To give up their \
    data, move the files away and restart the node";

/// Returns the measured files, or warns that they count as empty.
pub(super) fn measured_or_empty(measured: Result<InitialFiles, Postponed>, cx: &Cx) -> InitialFiles {
    measured.unwrap_or_else(|Postponed(why)| {
        let text = format!(
            "cannot read the files of the state machine, so they count as empty, and those of another node can \
             replace them: {why}"
        );
        log_line(cx, Level::Warn, text);
        InitialFiles::default()
    })
}

impl Worker {
    /// Describes the files, if they could become the initial state of a store.
    pub(in crate::server) fn initial_files(&self) -> Option<InitialFiles> {
        self.initial_files.filter(|_| self.files.applied.index == 0)
    }

    /// Makes the image of a backup, or else the present files, the initial state of this disk's store.
    pub(in crate::server) fn prepare_founding(
        &mut self,
        me: DiskId,
        image: Option<Blob>,
        directory: &Directory,
        cx: &mut Cx,
        then: impl Turn<Result<(), Fault>>,
    ) -> Result<(), Fault> {
        let finish = |server: &mut Server, cx: &mut Cx, prepared: Result<(), Postponed>| {
            let fault = |Postponed(why)| Fault::Halt(format!("cannot restore the backup: {why}"));
            then(server, cx, prepared.map_err(fault));
        };
        match image {
            None if are_foreign(self.files.applied, None, me) => {
                return Err(Fault::Halt(FOREIGN_FILES.into()));
            }
            None => self.jobs.run(cx, move |engine| engine.assign_to(Some(me)).map(Ok), finish),
            Some(image) => {
                let transfer = self.begin_transfer(cx);
                transfer.add_received(image.len());
                let installation = Installation::new(transfer, directory, cx);
                let install = move |engine: &mut Engine| installation.run(engine, image, me, false);
                self.jobs.run(cx, install, finish);
            }
        }
        Ok(())
    }

    /// Fails if a snapshot would overwrite the data of another store, and no restore has asked for that.
    pub(in crate::server) fn protect_foreign_files(
        &self,
        member: &Member,
        replacement: &Replacement,
    ) -> Result<(), Fault> {
        let is_foreign = are_foreign(self.files.applied, Some(member.replica.founder()), member.known.me);
        if is_foreign && !replacement.has_received() {
            Err(Fault::Halt(FOREIGN_FILES.into()))
        } else {
            Ok(())
        }
    }
}
