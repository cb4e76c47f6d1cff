//! The backups that other nodes are downloading. A task serves each one, and releases it when it completes.

use crate::server::context::Cx;
use crate::storage::archive::StoreFile;
use crate::storage::backup::{IDLE_TIMEOUT, Piece};
use crate::storage::discard::discard;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error};
use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::time::Duration;

/// Each download pins a state. One more aborts the oldest, whose next request then fails.
const MAX_DOWNLOADS: usize = 4;
/// While a backup is being prepared, a request gets an empty piece after this time, so that it does not expire.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The time for preparing a backup, which can decode and encode a whole `Machine` without a sign of progress.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(600);

/// The offset of a requested piece, and the reply for it.
type Request = (u64, Reply<Piece>);
pub(crate) type Preparation = BoxFuture<'static, devts::Result<StoreFile>>;

/// The id of each download and the channel to its task, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Downloads(VecDeque<(u64, mpsc::Sender<Request>)>);

impl Downloads {
    /// Starts a download, and responds with its first piece.
    pub(crate) fn start(&mut self, file: Preparation, reply: Reply<Piece>, cx: &mut Cx) {
        self.0.retain(|(_, task)| !task.is_closed());
        if self.0.len() == MAX_DOWNLOADS {
            self.0.pop_front();
        }
        let id = cx.random();
        let (sender, requests) = mpsc::channel(0);
        self.0.push_back((id, sender));
        let mut task = Task { node: Cluster::clone(cx), id, offset: 0, requests };
        cx.spawn(async move {
            if let Some((file, reply)) = task.prepare(file, reply).await {
                task.send(file, reply).await;
            }
        });
    }

    /// Responds with a further piece.
    pub(crate) fn resume(&mut self, (id, offset): (u64, u64), reply: Reply<Piece>) {
        let Some((_, task)) = self.0.iter_mut().find(|(open, _)| *open == id) else {
            return reply.fail(aborted());
        };
        if let Err(refused) = task.try_send((offset, reply)) {
            refused.into_inner().1.fail(aborted());
        }
    }
}

struct Task {
    node: Cluster,
    id: u64,
    offset: u64,
    requests: mpsc::Receiver<Request>,
}

impl Task {
    /// Waits for the file. Returns it with the request that is pending by then.
    async fn prepare(
        &mut self,
        mut file: Preparation,
        mut reply: Reply<Piece>,
    ) -> Option<(StoreFile, Reply<Piece>)> {
        let deadline = self.node.now() + PREPARATION_TIMEOUT;
        loop {
            match self.node.with_timeout(HEARTBEAT, &mut file).await {
                Ok(Ok(file)) => return Some((file, reply)),
                Ok(Err(error)) => reply.fail(error),
                Err(_) if self.node.now() >= deadline => {
                    reply.fail(Error::msg("the node has not prepared its backup in time: see its log"));
                }
                Err(_) => {
                    if let Some(next) = self.respond(reply, Piece::default()).await {
                        reply = next;
                        continue;
                    }
                }
            }
            discard(&self.node, file);
            return None;
        }
    }

    async fn send(&mut self, mut file: StoreFile, mut reply: Reply<Piece>) {
        let estimated_len = file.estimated_len();
        loop {
            let read;
            (read, file) = unblock_disk(&self.node, move || (file.next_piece(), file)).await;
            match read {
                Err(error) => break reply.fail(Error::msg(format!("cannot read the store's data: {error}"))),
                Ok((bytes, true)) => break reply.send(Piece { bytes, next: None, estimated_len }),
                Ok((bytes, false)) => {
                    match self.respond(reply, Piece { bytes, next: None, estimated_len }).await {
                        Some(next) => reply = next,
                        None => break,
                    }
                }
            }
        }
        discard(&self.node, file);
    }

    /// Sends a piece that is not the last, and waits for the next request. Returns `None` if there is none.
    async fn respond(&mut self, reply: Reply<Piece>, piece: Piece) -> Option<Reply<Piece>> {
        self.offset += piece.bytes.len() as u64;
        reply.send(Piece { next: Some((self.id, self.offset)), ..piece });
        let (offset, reply) = self.node.with_timeout(IDLE_TIMEOUT, self.requests.next()).await.ok()??;
        if offset != self.offset {
            reply.fail(aborted());
            return None;
        }
        Some(reply)
    }
}

fn aborted() -> Error {
    Error::msg("backup aborted: it stalled, or the node restarted or started too many others; retry")
}
