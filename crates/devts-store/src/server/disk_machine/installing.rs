//! Runs the `install` of a disk machine: for a snapshot, for the founder of a restored store, and as a trial
//! of a backup. Files that no command has touched are [saved](crate::disk_machine::import) first.

use super::Worker;
use crate::disk_machine::engine::{Engine, Outcome, Postponed, Trial};
use crate::disk_machine::import::{self, SavedImport};
use crate::disk_machine::transfer::Transfer;
use crate::machine::samples::Samples;
use crate::server::Server;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::life_cycle::epoch::Turn;
use crate::storage::blob::Blob;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::__private::format_file_size;
use devts::Cluster;
use log::Level;
use std::io::Read;
use std::sync::Arc;

/// New files are smaller than this, so larger ones are a database even if a larger state replaces them.
const MAX_NEW_FILES: u64 = 1 << 20;
/// A backup is at most this much larger than its image, if its map is empty.
const FILE_OVERHEAD: u64 = 64;

/// What the blocking thread needs for one installation.
pub(super) struct Installation {
    node: Cluster,
    directory: Directory,
    transfer: Arc<Transfer>,
    random: u64,
}

impl Installation {
    pub(super) fn new(transfer: Arc<Transfer>, directory: &Directory, cx: &mut Cx) -> Installation {
        Installation { node: Cluster::clone(cx), directory: directory.clone(), transfer, random: cx.random() }
    }

    /// See [`Engine::install`].
    pub(super) fn run(
        self,
        engine: &mut Engine,
        image: impl Read + Send + 'static,
        founder: DiskId,
        keeps_later_state: bool,
    ) -> Outcome<Result<(), Postponed>> {
        if engine.files().applied.founder != Some(founder)
            && let Err(postponed) = self.save_untouched_files(engine)
        {
            return Ok(Err(postponed));
        }
        engine.install(self.transfer.track(image), founder, keeps_later_state)
    }

    fn run_trial(self, engine: &mut Engine, image: Blob, trial: Trial) -> Outcome<Result<(), Postponed>> {
        if let Err(postponed) = self.save_untouched_files(engine) {
            return Ok(Err(postponed));
        }
        engine.try_install(self.transfer.track(image), trial)
    }

    fn save_untouched_files(&self, engine: &mut Engine) -> Result<(), Postponed> {
        let postponed =
            |why| Postponed(format!("cannot save the present files of the state machine first: {why}"));
        let Some(image) = engine.untouched_image().map_err(|Postponed(why)| postponed(why))? else {
            return Ok(());
        };
        let saved = import::save(image, &self.directory.temporary, self.random, &self.transfer.saved);
        let SavedImport { name, len } = saved.map_err(|error| postponed(error.to_string()))?;
        let looks_like_database = len > MAX_NEW_FILES.min(self.transfer.size() + FILE_OVERHEAD);
        let text = format!(
            "replacing files of the state machine that no command has touched, and keeping their data ({}) in {}. \
             Unless this instance had a database to import, delete that file. A database is imported only if its \
             instance takes part in the first start of a store. To discard the store's data in its favour, run \
             `devts restore --replace` with that file",
            format_file_size(len),
            self.directory.path.join(name).display()
        );
        log_line(&self.node, if looks_like_database { Level::Warn } else { Level::Info }, text);
        Ok(())
    }
}

impl Worker {
    /// Lets the machine try the image of a backup. `then` gets the reason if it refuses.
    pub(in crate::server) fn try_install(
        &mut self,
        image: Blob,
        trial: Trial,
        directory: &Directory,
        cx: &mut Cx,
        then: impl Turn<Result<(), String>>,
    ) {
        let transfer = self.begin_transfer(cx);
        transfer.add_received(image.len());
        let installation = Installation::new(transfer.clone(), directory, cx);
        let installing = self.installing.set();
        self.is_verified = false; // no caller may read the backup as the state of this store
        let before = self.files.applied;
        let run = move |engine: &mut Engine| installation.run_trial(engine, image, trial);
        self.jobs.run(cx, run, move |server, cx, tried| {
            drop((transfer, installing));
            if server.common.host.worker().files.applied != before {
                server.on_files_replaced(cx);
            }
            then(server, cx, tried.map_err(|Postponed(why)| why));
        });
    }
}

impl Server {
    pub(super) fn on_files_replaced(&mut self, cx: &Cx) {
        // The image can contain commands of local callers even if the replica does not need its map.
        self.common.machine.callers.on_state_replaced();
        self.common.machine.samples = Samples::default();
        let worker = self.common.host.worker();
        worker.sampler.cancel();
        worker.is_verified = false; // until the replica has applied the image's last command
        if let Some(replica) = self.phase.replica() {
            worker.rebuild_backlog(replica, cx.now());
        }
    }
}
