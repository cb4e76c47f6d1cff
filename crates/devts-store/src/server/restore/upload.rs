//! Receives a backup from another node into a temporary file, and checks it.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes`")]

use super::replace::Replacement;
use crate::disk_machine::image::ImageReader;
use crate::machine::erased::MachineType;
use crate::machine::replay::DecodedMachine;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::epoch::Turn;
use crate::storage::backup::{self, IDLE_TIMEOUT};
use crate::storage::discard::discard;
use crate::storage::incoming::IncomingBackup;
use crate::storage::scratch::Scratch;
use crate::triage::Triage;
use bytes::Bytes;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Error, Event, NodeId};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// A piece of a backup file. The sender awaits each response before it sends its next request.
///
/// The piece at offset 0 starts a new upload. Every piece keeps it from expiring, even an empty one.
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
pub struct CheckUpload {}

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
        let Upload { offset, bytes, is_last } = piece;
        let Common { replacement, host, machine_type, directory, .. } = &mut self.common;
        let len = offset.saturating_add(bytes.len() as u64);
        if len > host.max_upload(*machine_type) {
            return reply.fail(Error::msg("the backup is far larger than the `MAX_BYTES` of this store"));
        }
        let file = match (offset > 0).then(|| replacement.take_upload(Some(offset), cx)).transpose() {
            Ok(file) => file,
            Err(error) => return reply.fail(error),
        };
        let id = cx.random();
        if let Some(old) = replacement.upload.replace(OpenUpload { id, from: cx.from(), len, idle: None }) {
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

    pub(crate) fn on_check_upload(&mut self, reply: Reply<()>, cx: &Cx) {
        let upload = self.common.replacement.upload.as_mut().filter(|upload| upload.from == cx.from());
        let Some((id, (file, _))) = upload.and_then(|upload| Some((upload.id, upload.idle.take()?))) else {
            return reply.fail(aborted());
        };
        self.common.check_upload(file, cx, move |server, cx, checked| {
            server.common.replacement.resume_upload(id, checked, reply, cx);
        });
    }
}

impl Common {
    /// Decodes an uploaded file unless that has been done, and then calls `next`.
    pub(super) fn check_upload(
        &mut self,
        mut file: IncomingBackup,
        cx: &Cx,
        next: impl Turn<devts::Result<IncomingBackup>>,
    ) {
        self.replacement.is_checking = true;
        self.replacement.earlier_activity = self.machine.scratch.activity.bytes();
        let machine_type = self.machine_type;
        let needs_image = self.host.needs_image();
        let scratch = self.machine.scratch.clone();
        let triage = self.machine.triage.untraced();
        let checked = unblock_disk(cx, move || {
            if !std::mem::replace(&mut file.is_checked, true) {
                check(&file, machine_type, needs_image, &scratch, &triage)
                    .map_err(|why| Error::msg(format!("cannot restore this backup: {why}")))?;
            }
            Ok(file)
        });
        cx.then(checked, move |server, cx, checked| {
            server.common.replacement.is_checking = false;
            next(server, cx, checked);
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
    pub(super) fn take_upload(&mut self, len: Option<u64>, cx: &Cx) -> devts::Result<IncomingBackup> {
        let fits =
            |upload: &mut OpenUpload| upload.from == cx.from() && len.is_none_or(|len| len == upload.len);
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

/// Checks that this binary can start a store from a backup file.
fn check(
    file: &IncomingBackup,
    machine_type: MachineType,
    needs_image: bool,
    scratch: &Scratch,
    triage: &Triage,
) -> Result<(), String> {
    let archive = file.finish().map_err(|error| error.to_string())?;
    let mut data = backup::select(&archive, machine_type.kind).map_err(|why| format!("the file {why}"))?;
    DecodedMachine::load(machine_type, scratch, triage, &mut data.map.machine)?;
    if needs_image {
        let missing = || format!("the file has no data of the `DiskMachine` `{}`", machine_type.name);
        ImageReader::open(data.image.ok_or_else(missing)?).map_err(|error| error.to_string())?;
    }
    Ok(())
}
