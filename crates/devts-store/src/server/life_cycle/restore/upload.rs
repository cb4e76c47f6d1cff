//! Receives a backup from another node into a temporary file, and checks it.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::replace::Replacement;
use crate::disk_machine::engine::Trial;
use crate::disk_machine::image::ImageReader;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::epoch::Turn;
use crate::storage::backup::{self, IDLE_TIMEOUT};
use crate::storage::blob::Blob;
use crate::storage::discard::discard;
use crate::storage::incoming::IncomingBackup;
use crate::storage::map::Map;
use crate::storage::scratch::Scratch;
use crate::support::logging::log_line;
use crate::triage::Triage;
use bytes::Bytes;
use devts::__private::format_file_size;
use devts::handlers::Reply;
use devts::rt::Disk;
use devts::toolkit::unblock_disk;
use devts::{Error, Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// How often a request checks whether the work that it waits for has completed.
const POLL: Duration = Duration::from_millis(50);

/// A piece of a backup file. The sender awaits each response before it sends its next request.
///
/// The piece at offset 0 starts a new upload. Every piece keeps it from expiring, even an empty one. A piece
/// whose response was lost can be sent again.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.upload", codec = "cbor", reply = (), background)]
pub struct Upload {
    pub offset: u64,
    pub bytes: Bytes,
    /// Makes the request fail unless the file is now complete and durable.
    #[serde(default)]
    pub is_last: bool,
}

/// Fails unless the node can start a store from the finished upload, which it keeps.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.check-upload", codec = "cbor", reply = (), background)]
pub struct CheckUpload {
    /// Whether a disk machine should also try to install it.
    #[serde(default)]
    pub trial: Option<Trial>,
}

/// The sender of a request, and the reply for it.
type Requester = (NodeId, Reply<()>);

/// An upload in progress. A node keeps only the latest one.
#[derive(Debug)]
pub(super) struct OpenUpload {
    id: u64,
    from: NodeId,
    len: u64,
    /// The file and the time at which it expires. `None` while a piece is being written, and during a check.
    idle: Option<(IncomingBackup, Duration)>,
}

impl Server {
    pub(crate) fn on_upload(&mut self, piece: Upload, reply: Reply<()>, cx: &mut Cx) {
        self.when_upload_is_idle((cx.from(), reply), cx, |server, cx, (from, reply)| {
            server.append_piece(piece, from, reply, cx)
        });
    }

    pub(crate) fn on_check_upload(
        &mut self,
        CheckUpload { trial }: CheckUpload,
        reply: Reply<()>,
        cx: &mut Cx,
    ) {
        self.when_upload_is_idle((cx.from(), reply), cx, move |server, cx, (from, reply)| {
            let upload = server.common.replacement.upload.as_mut().filter(|upload| upload.from == from);
            let Some((id, (file, _))) = upload.and_then(|upload| Some((upload.id, upload.idle.take()?)))
            else {
                return reply.fail(aborted());
            };
            server.common.check_upload(file, trial, cx, move |server, cx, checked| {
                server.common.replacement.resume_upload(id, checked, reply, cx);
            });
        });
    }

    /// A sender repeats a request after an outage, which can be before the first one has completed.
    fn when_upload_is_idle(&mut self, (from, reply): Requester, cx: &mut Cx, turn: impl Turn<Requester>) {
        let upload = self.common.replacement.upload.as_ref();
        if upload.is_none_or(|upload| upload.from != from || upload.idle.is_some()) {
            turn(self, cx, (from, reply));
        } else if reply.is_awaited() {
            cx.then(cx.sleep(POLL), move |server, cx, ()| {
                server.when_upload_is_idle((from, reply), cx, turn)
            });
        }
    }

    fn append_piece(&mut self, piece: Upload, from: NodeId, reply: Reply<()>, cx: &mut Cx) {
        let Upload { offset, bytes, is_last } = piece;
        let Common { replacement, host, machine_type, directory, .. } = &mut self.common;
        let len = offset.saturating_add(bytes.len() as u64);
        if len > host.max_upload(*machine_type) {
            return reply.fail(Error::msg("the backup is far larger than the `MAX_BYTES` of this store"));
        }
        // A repeated piece adds nothing, but still keeps the upload from expiring.
        let is_stored = |upload: &OpenUpload| upload.from == from && upload.len == len;
        let is_repeated = offset > 0 && replacement.upload.as_ref().is_some_and(is_stored);
        let (offset, bytes) = if is_repeated { (len, Bytes::new()) } else { (offset, bytes) };
        let file = match (offset > 0).then(|| replacement.take_upload(from, Some(offset))).transpose() {
            Ok(file) => file,
            Err(error) => return reply.fail(error),
        };
        let id = cx.random();
        if let Some(old) = replacement.upload.replace(OpenUpload { id, from, len, idle: None }) {
            discard(cx, old);
        }
        let temporary = directory.temporary.clone();
        let written = unblock_disk(cx, move || {
            let mut file = file.map_or_else(|| IncomingBackup::create(&temporary, id), Ok)?;
            file.append(&bytes)?;
            if is_last {
                file.finish()?;
            }
            io::Result::Ok(file)
        });
        cx.then(written, move |server, cx, written| {
            let written = written.map_err(|error| Error::msg(format!("cannot store the backup: {error}")));
            server.common.replacement.resume_upload(id, written, reply, cx);
        });
    }
}

impl Common {
    /// Decodes and tries an uploaded file unless that has been done, and then calls `next`.
    pub(super) fn check_upload(
        &mut self,
        mut file: IncomingBackup,
        trial: Option<Trial>,
        cx: &Cx,
        next: impl Turn<devts::Result<IncomingBackup>>,
    ) {
        self.replacement.is_checking = true;
        self.replacement.earlier_activity = self.machine.scratch.activity.bytes();
        let machine_type = self.machine_type;
        let needs_image = self.host.needs_image();
        let scratch = self.machine.scratch.clone();
        let triage = self.machine.triage.untraced();
        let disk = self.directory.disk.clone();
        let decoded = unblock_disk(cx, move || match std::mem::replace(&mut file.is_checked, true) {
            true => Ok((None, file)),
            false => Ok((check(&file, &*disk, machine_type, needs_image, &scratch, &triage)?, file)),
        });
        let finish = move |server: &mut Server, cx: &mut Cx, checked: Result<IncomingBackup, String>| {
            server.common.replacement.is_checking = false;
            let checked = checked.map_err(|why| format!("cannot restore this backup: {why}"));
            // The response can be lost, and a repeated request finds no upload.
            checked.as_ref().err().inspect(|why| log_line(cx, Level::Warn, why));
            next(server, cx, checked.map_err(Error::msg));
        };
        cx.then(decoded, move |server, cx, decoded| match (decoded, trial) {
            (Ok((Some(image), file)), Some(trial)) => server.try_upload(file, image, trial, cx, finish),
            (decoded, _) => finish(server, cx, decoded.map(|(_, file)| file)),
        });
    }
}

impl Server {
    /// A machine takes one image at a time. No further snapshot is accepted during a check, so the wait ends.
    fn try_upload(
        &mut self,
        file: IncomingBackup,
        image: Blob,
        trial: Trial,
        cx: &mut Cx,
        next: impl Turn<Result<IncomingBackup, String>>,
    ) {
        if self.common.machine.receiving.is_set() || self.common.transfer().is_some() {
            return cx
                .then(cx.sleep(POLL), move |server, cx, ()| server.try_upload(file, image, trial, cx, next));
        }
        let Common { host, directory, .. } = &mut self.common;
        host.worker().try_install(image, trial, directory, cx, |server, cx, tried| match tried {
            Ok(()) => next(server, cx, Ok(file)),
            Err(why) => {
                discard(cx, file);
                next(server, cx, Err(why));
            }
        });
    }
}

impl Replacement {
    /// Takes the file back after a blocking step, and responds.
    fn resume_upload(&mut self, id: u64, file: devts::Result<IncomingBackup>, reply: Reply<()>, cx: &Cx) {
        match (file, self.upload.take_if(|upload| upload.id == id)) {
            (Ok(file), Some(upload)) => {
                let idle = Some((file, cx.now() + IDLE_TIMEOUT));
                self.upload = Some(OpenUpload { idle, ..upload });
                reply.send(());
            }
            (Ok(file), None) => {
                discard(cx, file);
                reply.fail(aborted());
            }
            (Err(error), _) => reply.fail(error),
        }
    }

    /// Takes the file that the sender has uploaded. If `len` is given, the file must have that length.
    pub(super) fn take_upload(&mut self, from: NodeId, len: Option<u64>) -> devts::Result<IncomingBackup> {
        let fits = |upload: &mut OpenUpload| upload.from == from && len.is_none_or(|len| len == upload.len);
        let idle = self.upload.take_if(fits).and_then(|upload| upload.idle);
        idle.map(|(file, _)| file).ok_or_else(aborted)
    }

    pub(super) fn expire_upload(&mut self, cx: &Cx) {
        let has_expired =
            |upload: &mut OpenUpload| upload.idle.as_ref().is_some_and(|(_, at)| cx.now() >= *at);
        if let Some(upload) = self.upload.take_if(has_expired) {
            discard(cx, upload);
        }
    }
}

fn aborted() -> Error {
    Error::msg("upload aborted: it stalled, or the node restarted or received another one; retry")
}

/// Checks that this binary can start a store from a backup file, and returns the image that a disk machine
/// needs.
fn check(
    file: &IncomingBackup,
    disk: &dyn Disk,
    machine_type: MachineType,
    needs_image: bool,
    scratch: &Scratch,
    triage: &Triage,
) -> Result<Option<Blob>, String> {
    let archive = file.finish().map_err(|error| error.to_string())?;
    let mut data = backup::select(&archive, machine_type.kind).map_err(|why| format!("the file {why}"))?;
    check_space(&data.map, disk)?;
    DecodedMachine::load(machine_type, scratch, triage, &mut data.map.machine)?;
    if needs_image {
        let missing = || format!("the file has no data of the `DiskMachine` `{}`", machine_type.name);
        ImageReader::open(data.image.clone().ok_or_else(missing)?).map_err(|error| error.to_string())?;
    }
    Ok(data.image.filter(|_| needs_image))
}

/// The new journal starts with the whole map, while the upload and the previous journal still exist. A node
/// that ran out of space then would already have given up its replica.
fn check_space(map: &Map, disk: &dyn Disk) -> Result<(), String> {
    let needed = map.stored_len() as u64;
    let Some(space) = disk.space().filter(|space| space.available < needed) else { return Ok(()) };
    Err(format!(
        "the new journal needs {} beside the uploaded copy, but the store's volume has only {} free. Free up space, \
         or enlarge the volume",
        format_file_size(needed),
        format_file_size(space.available)
    ))
}
