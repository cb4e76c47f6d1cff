//! Pins, sends, receives and installs the image of a disk machine.
//!
//! On the channel of a snapshot, the image follows the parts of the map, and an empty piece ends it.

use super::Worker;
use super::installing::Installation;
use crate::disk_machine::engine::{Engine, Postponed};
use crate::disk_machine::image::{Image, ImageReader};
use crate::disk_machine::spool::Spool;
use crate::disk_machine::transfer::Transfer;
use crate::error::{StoreError, invalid};
use crate::server::Server;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::host::state::IncomingState;
use crate::server::life_cycle::epoch::MemberTurn;
use crate::server::member::Member;
use crate::server::snapshots::pieces::{BLOCK, Inbound};
use crate::storage::discard::discard;
use crate::support::logging::{log_line, warn_throttled};
use devts::Cluster;
use devts::rt::is_full;
use devts::toolkit::unblock_disk;
use log::Level;
use std::future::ready;
use std::io;
use std::sync::Arc;

/// The number of jobs that may wait for the machine before it refuses to pin further images.
const MAX_WAITING_JOBS: usize = 32;

impl Worker {
    /// Pins the state of the machine, and runs `then` in a turn whose map has all commands that follow it.
    pub(in crate::server) fn pin_image(
        &mut self,
        member: &Member,
        cx: &Cx,
        then: impl MemberTurn<Result<Option<Image>, StoreError>>,
    ) {
        let is_overloaded = self.jobs.waiting() >= MAX_WAITING_JOBS;
        let refusal = self.check_export(member, cx).err();
        if let Some(error) = refusal.or_else(|| is_overloaded.then(|| self.timeout_error(Some(member)))) {
            return member.then(cx, ready(Err(error)), then);
        }
        // The map keeps all unsynced commands, and would carry them although the image has their effects. A
        // sync that waits for a running batch is left out, because that batch may find the disk full.
        if self.may_sync() && self.jobs.is_idle() {
            self.sync(cx);
        }
        let finish = member.epoch.guard_member(|member, common, cx, pinned| {
            let image = common.host.worker().check_image(pinned, member, cx);
            then(member, common, cx, image.map(Some))
        });
        self.jobs.run(cx, |engine| Ok(engine.image()), finish);
    }

    fn check_image(
        &mut self,
        pinned: Result<Image, Postponed>,
        member: &Member,
        cx: &Cx,
    ) -> Result<Image, StoreError> {
        let image = pinned.map_err(|Postponed(why)| {
            self.on_failed_snapshot(cx.now());
            warn_throttled(cx, "pin", format!("cannot serve a follower or a backup: {why}"));
            invalid::FAILED_SNAPSHOT
        })?;
        if let Err(error) = self.check_export(member, cx) {
            discard(cx, image); // a snapshot has replaced the map or the files in the meantime
            return Err(error);
        }
        Ok(image)
    }

    /// Fails if the files must not leave this node.
    fn check_export(&self, member: &Member, cx: &Cx) -> Result<(), StoreError> {
        if !self.has_usable_files(&member.replica) {
            return Err(self.timeout_error(Some(member)));
        }
        if !self.has_exportable_files(&member.replica) {
            warn_throttled(cx, "ahead", invalid::FILES_AHEAD);
            return Err(invalid::FILES_AHEAD);
        }
        Ok(())
    }

    /// Makes the files usable for the map of a snapshot, and then runs `then`.
    pub(in crate::server) fn receive_image(
        &mut self,
        member: &Member,
        incoming: IncomingState,
        directory: &Directory,
        cx: &mut Cx,
        then: impl MemberTurn<Result<(), String>>,
    ) {
        let replica = &member.replica;
        if self.has_verified_files(replica)
            && self.files_cover(replica, incoming.base)
            && !self.is_disk_full()
        {
            return self.jobs.run(cx, |engine| engine.sync().map(Ok), member.epoch.guard_member(then));
        }
        let transfer = self.begin_transfer(cx);
        let spool = Spool::new(directory.temporary.clone(), cx.random());
        let spooled = spool_image(Cluster::clone(cx), incoming.inbound, spool, transfer.clone());
        member.then(cx, spooled, |member, common, cx, spooled| match spooled {
            Ok(spool) => {
                common.host.worker().install_image(member, spool, transfer, &common.directory, cx, then);
                Ok(())
            }
            Err(error) => {
                if is_full(&error) {
                    member.give_up_retained_log(&error, common, cx);
                }
                then(member, common, cx, Err(error.to_string()))
            }
        });
    }

    fn install_image(
        &mut self,
        member: &Member,
        spool: Spool,
        transfer: Arc<Transfer>,
        directory: &Directory,
        cx: &mut Cx,
        then: impl MemberTurn<Result<(), String>>,
    ) {
        let installation = Installation::new(transfer.clone(), directory, cx);
        let founder = member.replica.founder();
        let has_readers = self.has_verified_files(&member.replica); // they must not see the state go back
        let install = move |engine: &mut Engine| installation.run(engine, spool, founder, has_readers);
        let installing = self.installing.set();
        let then = member.epoch.guard_member(then);
        self.jobs.run(cx, install, move |server, cx, installed| {
            drop((transfer, installing));
            server.on_image_installed(&installed, cx);
            then(server, cx, installed.map_err(|Postponed(why)| why));
        });
    }
}

impl Server {
    /// The files have changed even if the member that received the image is gone.
    fn on_image_installed(&mut self, installed: &Result<(), Postponed>, cx: &Cx) {
        if let Err(Postponed(why)) = installed {
            if let Some(member) = self.phase.member_mut() {
                member.give_up_retained_log(why, &self.common, cx); // the disk is full, or cannot be read
            }
            return;
        }
        let worker = self.common.host.worker();
        let text = format!("installed a snapshot up to command {}", worker.files.applied.index);
        log_line(cx, Level::Info, text);
        self.on_files_replaced(cx);
    }
}

/// Writes the image on a channel to the disk.
async fn spool_image(
    node: Cluster,
    channel: Arc<Inbound>,
    mut spool: Spool,
    transfer: Arc<Transfer>,
) -> io::Result<Spool> {
    let mut piece = channel.receive(&node).await.map_err(io::Error::other)?;
    let (header, _) = ImageReader::open(&piece[..])?;
    transfer.set_expected(header.estimated_len.unwrap_or(0));
    while !piece.is_empty() {
        let mut block = Vec::new();
        while !piece.is_empty() && block.len() < BLOCK {
            block.extend_from_slice(&piece);
            transfer.add_received(piece.len() as u64);
            piece = match channel.receive(&node).await {
                Ok(piece) => piece,
                Err(why) => {
                    unblock_disk(&node, move || drop(spool)).await; // the next transfer may need the space
                    return Err(io::Error::other(why));
                }
            };
        }
        let appended = unblock_disk(&node, move || spool.append(&block).map(|()| spool)).await;
        spool = appended.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write it to the store's directory: {error}"))
        })?;
    }
    Ok(spool)
}
