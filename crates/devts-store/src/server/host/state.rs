//! How the state of a [`Host`] gets into a new store, a snapshot or a backup, and out of one.
//!
//! A function that takes a continuation always runs it in a later turn, whatever the kind of the host.

use super::{Host, Kind};
use crate::disk_machine::image::Image;
use crate::disk_machine::transfer::Transfer;
use crate::error::StoreError;
use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::machine::served::ServedState;
use crate::raft::members::short;
use crate::raft::placement::InitialFiles;
use crate::raft::replica::Replica;
use crate::server::common::Directory;
use crate::server::context::Cx;
use crate::server::life_cycle::epoch::{MemberTurn, Turn};
use crate::server::life_cycle::founding::Founding;
use crate::server::life_cycle::phase::Fault;
use crate::server::life_cycle::restore::replace::Replacement;
use crate::server::member::Member;
use crate::server::snapshots::pieces::Inbound;
use crate::storage::blob::Blob;
use crate::storage::encoded::EncodedMachine;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use devts::__private::format_size;
use log::Level;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// An upload may exceed twice the limit of a machine in memory by this much, which covers the map.
const UPLOAD_MARGIN: usize = 64 << 20;

/// A snapshot whose map has arrived.
pub(in crate::server) struct IncomingState {
    /// The map has the commands after this index.
    pub(in crate::server) base: u64,
    /// The size of the state and the commands in the map.
    len: usize,
    /// An image follows on this stream, if the machine has one.
    pub(in crate::server) inbound: Arc<Inbound>,
}

impl IncomingState {
    pub(in crate::server) fn new(stored: &EncodedMachine, inbound: Arc<Inbound>) -> IncomingState {
        IncomingState { base: stored.base().index, len: stored.state_len() + stored.commands_len(), inbound }
    }
}

impl Host {
    /// Describes the machine's own files, if they could become the initial state of a store.
    pub(in crate::server) fn initial_files(&self) -> Option<InitialFiles> {
        self.disk()?.initial_files()
    }

    /// Makes the machine the initial state of the store of `founder`, from the image of a backup if there is
    /// one. If the result is `Preparing`, `then` gets the outcome.
    pub(in crate::server) fn prepare_founding(
        &mut self,
        founder: DiskId,
        image: Option<Blob>,
        directory: &Directory,
        cx: &mut Cx,
        then: impl Turn<Result<(), Fault>>,
    ) -> Result<Founding, Fault> {
        let Some(worker) = self.disk_mut() else { return Ok(Founding::Prepared) };
        worker.prepare_founding(founder, image, directory, cx, then).map(|()| Founding::Preparing)
    }

    /// Pins the image of the machine, if it has one, and runs `then` in a turn whose map has all commands
    /// that follow the image.
    pub(in crate::server) fn pin_image(
        &mut self,
        member: &Member,
        cx: &Cx,
        then: impl MemberTurn<Result<Option<Image>, StoreError>>,
    ) {
        match self.disk_mut() {
            Some(worker) => worker.pin_image(member, cx, then),
            None => member.then(cx, ready(Ok(None)), then),
        }
    }

    /// Notes that a snapshot was not sent because the state could not be read.
    pub(in crate::server) fn on_unreadable_snapshot(&mut self, now: Duration) {
        if let Some(worker) = self.disk_mut() {
            worker.on_failed_snapshot(now);
        }
    }

    /// Receives the rest of a snapshot, and runs `then` once the machine can continue with its map.
    pub(in crate::server) fn receive_image(
        &mut self,
        member: &Member,
        incoming: IncomingState,
        directory: &Directory,
        replacement: &Replacement,
        cx: &mut Cx,
        then: impl MemberTurn<Result<(), String>>,
    ) -> Result<(), Fault> {
        if let Some(worker) = self.disk_mut() {
            worker.protect_foreign_files(member, replacement)?;
            worker.receive_image(member, incoming, directory, cx, then);
        } else {
            let sender = short(incoming.inbound.sender);
            let text = format!("received a snapshot ({}) from node {sender}", format_size(incoming.len));
            log_line(cx, Level::Info, text);
            member.then(cx, ready(Ok(())), then);
        }
        Ok(())
    }

    /// Returns the image that this node is receiving or installing.
    pub(in crate::server) fn transfer(&self) -> Option<Arc<Transfer>> {
        self.disk()?.transfer()
    }

    /// Returns whether this node's image would help a peer that needs the commands up to `index`.
    pub(in crate::server) fn has_image_up_to(&self, replica: &Replica, index: u64) -> bool {
        self.disk().is_some_and(|worker| worker.files_cover(replica, index))
    }

    /// Returns whether the state may be copied into a snapshot or a backup.
    pub(in crate::server) fn is_exportable(&self, replica: &Replica) -> bool {
        self.disk().is_none_or(|worker| worker.has_exportable_files(replica))
    }

    /// Returns the index of the last command in the machine's files, if the Raft log does not have it.
    pub(in crate::server) fn files_ahead_of_log(&self, replica: &Replica) -> Option<u64> {
        self.disk()?.files_ahead_of_log(replica)
    }

    /// Returns the running state, if it is in memory.
    pub(in crate::server) fn served_state(
        &self,
        machine: &RunningMachine,
        stored: &EncodedMachine,
    ) -> Option<ServedState> {
        match self.0 {
            Kind::Memory => Some(machine.served_state(stored)),
            Kind::None | Kind::Disk(_) => None,
        }
    }

    /// Returns the size beyond which an upload cannot be a backup that this store could restore.
    pub(in crate::server) fn max_upload(&self, machine_type: MachineType) -> u64 {
        match self.0 {
            Kind::None | Kind::Memory => {
                machine_type.max_bytes.saturating_mul(2).saturating_add(UPLOAD_MARGIN) as u64
            }
            Kind::Disk(_) => u64::MAX,
        }
    }

    /// Returns whether a backup is of no use without an image.
    pub(in crate::server) fn needs_image(&self) -> bool {
        self.disk().is_some()
    }

    /// Names what an operator must remove so that this node fetches the state from its peers.
    pub(in crate::server) fn location_of_state(&self) -> &'static str {
        match self.0 {
            Kind::None | Kind::Memory => "the store's directory",
            Kind::Disk(_) => "the files of the state machine",
        }
    }

    /// Describes what a restore does with the present data.
    pub(in crate::server) fn effect_of_restore(&self) -> &'static str {
        match self.0 {
            Kind::None | Kind::Memory => "Its files are kept as `replaced-*`",
            Kind::Disk(_) => "The files of its state machine will be overwritten",
        }
    }
}
