//! The backups that other nodes are downloading. A task serves each one, and releases it when it completes.

use crate::server::context::Cx;
use crate::storage::activity::Activity;
use crate::storage::archive::StoreFile;
use crate::storage::backup::{IDLE_TIMEOUT, Piece};
use crate::storage::discard::discard;
use crate::support::busy::{Busy, BusyToken};
use crate::support::stall::StallWatch;
use bytes::Bytes;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Error, NodeId};
use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

/// Each download pins a state. One more aborts another, whose next request then fails.
const MAX_DOWNLOADS: usize = 4;
/// The requests that may wait for a download. A client repeats its request after each outage.
const MAX_REPEATS: usize = 4;
/// While its data is not ready, a request gets an empty piece after this time, so that it does not expire.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The time for preparing a backup, which can decode and encode a whole `Machine` without a sign of progress.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for reading one record of a snapshot.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The offset of a requested piece, and the reply for it.
type Request = (u64, Reply<Piece>);
pub(crate) type Preparation = BoxFuture<'static, devts::Result<StoreFile>>;

/// Oldest first.
#[derive(Debug, Default)]
pub(crate) struct Downloads(VecDeque<OpenDownload>);

#[derive(Debug)]
struct OpenDownload {
    id: u64,
    client: NodeId,
    task: mpsc::Sender<Request>,
    /// Clears after the last piece. The task stays for a while, in case that piece was lost.
    reading: Busy,
}

impl Downloads {
    /// Starts a download, and responds with its first piece.
    pub(crate) fn start(&mut self, file: Preparation, reply: Reply<Piece>, cx: &mut Cx) {
        self.0.retain(|download| !download.task.is_closed());
        if self.0.len() == MAX_DOWNLOADS {
            self.0.remove(self.position_to_abort(cx.from()));
        }
        let id = cx.random();
        let (sender, requests) = mpsc::channel(MAX_REPEATS);
        let mut reading = Busy::default();
        let token = reading.set();
        self.0.push_back(OpenDownload { id, client: cx.from(), task: sender, reading });
        let mut task = Task {
            node: Cluster::clone(cx),
            id,
            offset: 0,
            estimated_len: None,
            activity: Activity::default(),
            requests,
        };
        cx.spawn(async move {
            if let Some((file, reply)) = task.wait_for(file, PREPARATION_TIMEOUT, reply).await {
                task.send(file, reply, token).await;
            }
        });
    }

    /// Chooses a download that has sent its last piece, or else the oldest of the client with the most.
    fn position_to_abort(&self, new_client: NodeId) -> usize {
        let clients = || self.0.iter().map(|download| download.client).chain([new_client]);
        let count = |client| clients().filter(|other| *other == client).count();
        let rank = |download: &OpenDownload| (download.reading.is_set(), Reverse(count(download.client)));
        (0..self.0.len()).min_by_key(|position| rank(&self.0[*position])).expect("there are downloads")
    }

    /// Responds with a further piece.
    pub(crate) fn resume(&mut self, (id, offset): (u64, u64), reply: Reply<Piece>) {
        let Some(OpenDownload { task, .. }) = self.0.iter_mut().find(|download| download.id == id) else {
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
    estimated_len: Option<u64>,
    activity: Activity,
    requests: mpsc::Receiver<Request>,
}

impl Task {
    /// Waits for `work`, unless it shows no activity for `timeout`. Also returns the request that is pending
    /// by then.
    async fn wait_for<T: 'static>(
        &mut self,
        mut work: BoxFuture<'static, devts::Result<T>>,
        timeout: Duration,
        mut reply: Reply<Piece>,
    ) -> Option<(T, Reply<Piece>)> {
        let mut watch = StallWatch::start(timeout, self.activity.bytes(), self.node.now());
        loop {
            let outcome = self.node.with_timeout(HEARTBEAT, &mut work).await;
            watch.observe(self.activity.bytes(), self.node.now());
            match outcome {
                Ok(Ok(value)) => return Some((value, reply)),
                Ok(Err(error)) => break reply.fail(error),
                Err(_) if watch.has_stalled(self.node.now()) => {
                    break reply
                        .fail(Error::msg(format!("reading the store's data has stalled for {timeout:?}")));
                }
                Err(_) => {}
            }
            let Some(next) = self.respond(reply, Bytes::new(), false).await else { break };
            reply = next;
        }
        discard(&self.node, work);
        None
    }

    async fn send(&mut self, mut file: StoreFile, mut reply: Reply<Piece>, reading: BusyToken) {
        self.estimated_len = file.estimated_len();
        self.activity = file.activity.clone();
        loop {
            let read = unblock_disk(&self.node, move || match file.next_piece() {
                Ok((bytes, is_last)) => Ok((bytes, (!is_last).then_some(file))),
                Err(error) => Err(Error::msg(format!("cannot read the store's data: {error}"))),
            });
            let Some(((bytes, rest), pending)) = self.wait_for(Box::pin(read), READ_TIMEOUT, reply).await
            else {
                return;
            };
            let Some(rest) = rest else {
                drop(reading);
                self.respond(pending, bytes, true).await;
                return;
            };
            let Some(next) = self.respond(pending, bytes, false).await else {
                return discard(&self.node, rest);
            };
            file = rest;
            reply = next;
        }
    }

    /// Sends a piece, and again for as long as it is requested. Returns the request for the next one, if any.
    async fn respond(
        &mut self,
        mut reply: Reply<Piece>,
        bytes: Bytes,
        is_last: bool,
    ) -> Option<Reply<Piece>> {
        let start = self.offset;
        self.offset += bytes.len() as u64;
        let next = (!is_last).then_some((self.id, self.offset));
        loop {
            reply.send(Piece { bytes: bytes.clone(), next, estimated_len: self.estimated_len });
            let offset;
            (offset, reply) = self.node.with_timeout(IDLE_TIMEOUT, self.requests.next()).await.ok()??;
            if offset == self.offset && !is_last {
                return Some(reply);
            }
            if offset != start {
                reply.fail(aborted());
                return None;
            }
        }
    }
}

fn aborted() -> Error {
    Error::msg("backup aborted: it stalled, or the node restarted or started too many others; retry")
}
