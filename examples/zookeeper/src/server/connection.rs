//! `Connection`: responds to the requests of one client in their order, with its notifications in between.
//!
//! Writes are pipelined, and any other request waits for the writes before it. A notification precedes the
//! first response that shows its change, and follows the response that has set its watch.

use super::hub::{Notifications, Watcher};
use super::pipeline::{Completed, Pipeline, Write};
use super::reads;
use super::session::{Session, apply};
use crate::tree::acl::{self, Identities};
use crate::tree::{Code, Command, Tree};
use crate::wire::MAX_PACKET_BYTES;
use crate::wire::jute::Writer;
use crate::wire::request::Request;
use crate::wire::response::{Body, Notification, Response};
use anyhow::{Error, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures_util::stream::Peekable;
use futures_util::{FutureExt, SinkExt, StreamExt};
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

/// Each write carries the identities of its connection.
const MAX_IDENTITY_BYTES: usize = 16 << 10;

pub(super) type Input = FramedRead<OwnedReadHalf, LengthDelimitedCodec>;
/// A client that does not read blocks its connection, because this buffers only a few KiB and one packet.
pub(super) type Output = FramedWrite<OwnedWriteHalf, LengthDelimitedCodec>;

pub(super) struct Connection {
    session: Session,
    identities: Arc<Identities>,
    pipeline: Pipeline,
    watcher: Arc<Watcher>,
    notifications: Peekable<Notifications>,
    output: Output,
    has_refused: bool,
}

impl Connection {
    pub(super) fn new(
        session: Session,
        watcher: Watcher,
        notifications: Notifications,
        output: Output,
    ) -> Self {
        Connection {
            session,
            identities: Arc::default(),
            pipeline: Pipeline::default(),
            watcher: Arc::new(watcher),
            notifications: notifications.peekable(),
            output,
            has_refused: false,
        }
    }

    pub(super) async fn serve(mut self, mut input: Input) -> Result<()> {
        loop {
            let has_output = !self.output.write_buffer().is_empty();
            // Flushing comes last, so that the responses that are ready share a system call.
            tokio::select! {
                biased;
                Some(completed) = self.pipeline.next() => self.complete(completed?).await?,
                // The response to an earlier write must go first.
                Some(notification) = self.notifications.next(), if self.pipeline.is_empty() => {
                    self.renew_if_due().await?;
                    self.notify(notification).await?;
                }
                packet = input.next(), if self.pipeline.has_capacity() => {
                    let Some(packet) = packet else { return self.finish().await };
                    if self.handle(&packet.map_err(explain)?).await?.is_break() {
                        return self.finish().await;
                    }
                }
                flushed = flush(&mut self.output), if has_output => flushed?,
            }
        }
    }

    async fn finish(&mut self) -> Result<()> {
        self.complete_writes().await?;
        flush(&mut self.output).await
    }

    async fn handle(&mut self, packet: &[u8]) -> Result<ControlFlow<()>> {
        let (xid, request) = Request::parse(packet, &self.identities)?;
        if !matches!(request, Request::Write { .. }) {
            self.complete_writes().await?;
        }
        let (zxid, body) = match request {
            Request::Write { opcodes, operations } => {
                let identities = Identities::clone(&self.identities);
                let bytes = packet.len() + bytes_of(&identities) * (1 + operations.len());
                self.pipeline.push(Write { xid, opcodes, operations, identities, bytes }, &self.session);
                return Ok(ControlFlow::Continue(()));
            }
            Request::Read(read) => {
                let identities = self.identities.clone();
                self.read(move |tree, watcher| reads::read(tree, &read, &identities, watcher)).await?
            }
            Request::SetWatches(lists) => {
                self.read(|tree, watcher| reads::set_watches(tree, lists, watcher)).await?
            }
            Request::Sync { path } => {
                flush(&mut self.output).await?;
                (self.session.store.read(|tree| tree.zxid).await?, Ok(Writer::default().buffer(path)))
            }
            Request::Auth { identity } => (0, self.authenticate(xid, identity).await?),
            Request::Ping => (0, Ok(Writer::default())),
            Request::Close => return self.close(xid).await.map(ControlFlow::Break),
            Request::Unimplemented { opcode } => {
                // Some clients ignore the error.
                if !std::mem::replace(&mut self.has_refused, true) {
                    log::warn!("refused a request with the opcode {opcode}, which is not implemented");
                }
                (0, Err(Code::Unimplemented))
            }
        };
        self.respond(Response { xid, zxid, body }).await.map(ControlFlow::Continue)
    }

    /// Runs a closure on the local replica. No command comes between its read and the watches that it sets.
    async fn read(
        &mut self,
        read: impl FnOnce(&Tree, &Watcher) -> Result<Body> + Send + 'static,
    ) -> Result<(u64, Body)> {
        let watcher = self.watcher.clone();
        self.session.store.read_local(move |tree| Ok((tree.zxid, read(tree, &watcher)?))).await?
    }

    async fn authenticate(&mut self, xid: i32, identity: Option<String>) -> Result<Body> {
        let Some(identity) = identity else {
            self.output.send(Response { xid, zxid: 0, body: Err(Code::AuthFailed) }.encode()).await?;
            bail!("the only scheme of authentication is `digest`");
        };
        Arc::make_mut(&mut self.identities).insert(identity);
        ensure!(bytes_of(&self.identities) <= MAX_IDENTITY_BYTES, "its identities exceed 16 KiB");
        Ok(Ok(Writer::default()))
    }

    async fn close(&mut self, xid: i32) -> Result<()> {
        let applied = apply(&self.session.store, Command::Close(self.session.caller)).await?;
        self.send(Response { xid, zxid: applied.zxid, body: Ok(Writer::default()) }).await
    }

    async fn complete_writes(&mut self) -> Result<()> {
        while !self.pipeline.is_empty() {
            tokio::select! {
                biased;
                Some(completed) = self.pipeline.next() => self.complete(completed?).await?,
                flushed = flush(&mut self.output), if !self.output.write_buffer().is_empty() => flushed?,
            }
        }
        Ok(())
    }

    async fn complete(&mut self, completed: Completed) -> Result<()> {
        self.session.renewed_at(completed.submitted);
        self.respond(completed.response).await
    }

    async fn respond(&mut self, response: Response) -> Result<()> {
        self.renew_if_due().await?;
        self.send(response).await
    }

    /// Must precede each packet, so that the session outlasts the client's trust in it. For the same reason,
    /// the output is flushed before each wait for the store.
    async fn renew_if_due(&mut self) -> Result<()> {
        if self.session.needs_renewal() {
            flush(&mut self.output).await?;
            self.session.renew().await?;
        }
        Ok(())
    }

    /// Sends the notifications up to the state of a response, and then that response.
    async fn send(&mut self, response: Response) -> Result<()> {
        self.watcher.dispatch()?;
        loop {
            let next = Pin::new(&mut self.notifications).next_if(|next| next.zxid <= response.zxid);
            let Some(notification) = next.now_or_never().flatten() else { break };
            self.notify(notification).await?;
        }
        Ok(self.output.feed(response.encode()).await?)
    }

    async fn notify(&mut self, notification: Notification) -> Result<()> {
        if notification.acl.require(acl::READ, &self.identities).is_ok() {
            self.output.feed(notification.encode()).await?;
        }
        Ok(())
    }
}

/// The codec reports a packet that is too large without naming the limit.
pub(super) fn explain(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData => {
            anyhow!("a packet exceeds {MAX_PACKET_BYTES} bytes, or has another protocol")
        }
        _ => error.into(),
    }
}

async fn flush(output: &mut Output) -> Result<()> {
    Ok(SinkExt::<Bytes>::flush(output).await?)
}

fn bytes_of(identities: &Identities) -> usize {
    identities.iter().map(String::len).sum()
}
