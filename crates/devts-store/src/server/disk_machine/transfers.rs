//! Pins, sends, receives and installs the image of a disk machine.
//!
//! On the channel of a snapshot, the image follows the parts of the map, and an empty piece ends it.

use crate::disk_machine::engine::{Engine, Postponed};
use crate::disk_machine::image::{Image, ImageReader};
use crate::disk_machine::spool::{self, Spool};
use crate::disk_machine::transfer::Transfer;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::pieces::{BLOCK, Inbound, receive_piece};
use crate::storage::discard::discard;
use crate::storage::record::DiskId;
use crate::support::logging::{log_line, warn_throttled};
use devts::Cluster;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use log::Level;
use std::io;
use std::sync::Arc;

const LOG_TARGET: &str = "devts_nodes::store::server::disk_machine::transfers";

/// The number of jobs that may wait for the machine before it refuses to pin further images.
const MAX_WAITING_JOBS: usize = 32;

/// Continues with a received snapshot, unless its image could not be installed.
type Continuation = Box<dyn FnOnce(&mut Server, &mut Cx, Result<(), String>) + Send>;

impl Server {
    /// Pins the state of a disk machine, and runs `then` in a turn whose map has all commands that follow the
    /// image. Any other store has no image, and runs `then` at once.
    pub(crate) fn with_image(
        &mut self,
        cx: &mut Cx,
        then: impl FnOnce(&mut Server, &mut Cx, Result<Option<Image>, StoreError>) + Send + 'static,
    ) {
        if !self.machine_type.is_on_disk() {
            return then(self, cx, Ok(None));
        }
        if let Err(error) = self.check_export(cx) {
            return then(self, cx, Err(error));
        }
        if self.worker.jobs.waiting() >= MAX_WAITING_JOBS {
            let error = self.machine_timeout();
            return then(self, cx, Err(error));
        }
        let pin = |engine: &mut Engine| Ok(engine.image());
        self.run_job(cx, pin, |server, cx, image| {
            let image = match image {
                Ok(image) => match server.check_export(cx) {
                    Ok(()) => Ok(Some(image)),
                    Err(error) => {
                        discard(cx, image); // the replica or the files were replaced in the meantime
                        Err(error)
                    }
                },
                Err(Postponed(why)) => {
                    server.worker.snapshot_failures.record(cx.now());
                    warn_throttled(
                        cx,
                        LOG_TARGET,
                        "pin",
                        format!("cannot serve a follower or a backup: {why}"),
                    );
                    Err(StoreError::Invalid {
                        text: "the state machine cannot take a snapshot: see the node's log",
                    })
                }
            };
            then(server, cx, image);
        });
    }

    /// Fails if the files must not leave this node.
    fn check_export(&self, cx: &Cx) -> Result<(), StoreError> {
        if !self.has_machine_files() {
            return Err(self.machine_timeout());
        }
        if !self.has_exportable_files() {
            let text = "not sending the files of the state machine, because they are ahead of its Raft log: the \
                        store's directory was put back from an older copy, or the node crashed while it installed \
                        a snapshot. Start the other nodes. If they are lost, import the files into a new store";
            warn_throttled(cx, LOG_TARGET, "ahead", text);
            return Err(StoreError::Invalid { text });
        }
        Ok(())
    }

    /// Makes the files usable for a snapshot whose map has the commands after `base`.
    pub(in crate::server) fn receive_image(
        &mut self,
        base: u64,
        channel: Arc<Inbound>,
        cx: &mut Cx,
        then: Continuation,
    ) {
        self.protect_foreign_files(cx);
        let Some(founder) = self.founder() else { return then(self, cx, Err("the disk was closed".into())) };
        if self.has_verified_files() && self.files_cover(base) && !self.is_machine_disk_full() {
            return self.run_job(cx, Engine::sync, |server, cx, ()| then(server, cx, Ok(())));
        }
        let transfer = self.begin_transfer(cx);
        let spooled =
            spool_image(Cluster::clone(cx), channel, Spool::new(self.disk.clone()), transfer.clone());
        cx.then(spooled, move |server, cx, spooled| match spooled {
            Ok(spool) if server.founder() == Some(founder) => {
                server.install_image(spool, transfer, founder, cx, then)
            }
            Ok(_) => server.abandon_image("the disk was closed".into(), cx, then),
            Err(error) => {
                if is_full(&error) {
                    server.give_up_retained_log(&error, cx);
                }
                server.abandon_image(error.to_string(), cx, then)
            }
        });
    }

    fn install_image(
        &mut self,
        spool: Spool,
        transfer: Arc<Transfer>,
        founder: DiskId,
        cx: &mut Cx,
        then: Continuation,
    ) {
        self.warn_of_missed_import(transfer.progress(), cx);
        let image = transfer.clone().track(spool);
        let disk = self.disk.clone();
        let has_readers = self.has_verified_files(); // they must not see the state go back
        let install = move |engine: &mut Engine| {
            let installed = engine.install(image, founder, has_readers);
            spool::remove_leftovers(&*disk);
            installed
        };
        self.run_job(cx, install, move |server, cx, installed| {
            drop(transfer);
            if let Err(Postponed(why)) = &installed {
                server.give_up_retained_log(why, cx); // the disk is full, or cannot be read
            } else {
                let text =
                    format!("installed a snapshot up to command {}", server.worker.files.applied.index);
                log_line(cx, Level::Info, LOG_TARGET, text);
                // The image can contain commands of local callers even if the replica does not need its map.
                server.machine.callers().on_snapshot_restored();
                server.worker.is_verified = false; // until the replica has applied the image's last command
                server.rebuild_backlog(cx.now());
            }
            then(server, cx, installed.map_err(|Postponed(why)| why));
        });
    }

    fn abandon_image(&self, why: String, cx: &mut Cx, then: Continuation) {
        let disk = self.disk.clone();
        let removed = unblock_disk(cx, move || spool::remove_leftovers(&*disk));
        cx.then(removed, |server, cx, ()| then(server, cx, Err(why)));
    }
}

/// Writes the image on a channel to the disk.
async fn spool_image(
    node: Cluster,
    channel: Arc<Inbound>,
    mut spool: Spool,
    transfer: Arc<Transfer>,
) -> io::Result<Spool> {
    let mut piece = receive_piece(&node, &channel).await.map_err(io::Error::other)?;
    let (header, _) = ImageReader::open(&piece[..])?;
    transfer.set_expected(header.estimated_len.unwrap_or(0));
    while !piece.is_empty() {
        let mut block = Vec::new();
        while !piece.is_empty() && block.len() < BLOCK {
            block.extend_from_slice(&piece);
            transfer.add_received(piece.len() as u64);
            piece = receive_piece(&node, &channel).await.map_err(io::Error::other)?;
        }
        let appended = unblock_disk(&node, move || spool.append(&block).map(|()| spool)).await;
        spool = appended.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write it to the store's directory: {error}"))
        })?;
    }
    Ok(spool)
}
