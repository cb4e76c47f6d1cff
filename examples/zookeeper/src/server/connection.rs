//! `Connection`: responds to the requests of one client in their order, with its notifications in between.
//!
//! Writes are pipelined, and any other request waits for the writes before it. A notification precedes the
//! first response that shows its change, and follows the response that has set its watch.

use super::hub::{Notifications, Watcher};
use super::memory::{Allowance, Reservation};
use super::packets::{Input, Output, Packet};
use super::pipeline::{Completed, Pipeline, Write};
use super::reads;
use super::session::{Session, apply};
use crate::tree::acl::{self, Identities};
use crate::tree::{Code, Command, Tree};
use crate::wire::MAX_PACKET_BYTES;
use crate::wire::jute::Writer;
use crate::wire::request::{Read, Request};
use crate::wire::response::{Body, Notification, Response};
use anyhow::{Result, bail, ensure};
use futures_util::stream::Peekable;
use futures_util::{FutureExt, StreamExt};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;

/// Each write carries the identities of its connection.
const MAX_IDENTITY_BYTES: usize = 16 << 10;

pub(super) struct Connection {
    session: Session,
    identities: Arc<Identities>,
    pipeline: Pipeline,
    watcher: Arc<Watcher>,
    notifications: Peekable<Notifications>,
    output: Output,
    /// For the responses to reads, and for the identities that writes carry.
    allowance: Allowance,
    has_refused: bool,
}

impl Connection {
    pub(super) fn new(
        session: Session,
        watcher: Watcher,
        notifications: Notifications,
        output: Output,
        allowance: Allowance,
    ) -> Self {
        Connection {
            session,
            identities: Arc::default(),
            pipeline: Pipeline::default(),
            watcher: Arc::new(watcher),
            notifications: notifications.peekable(),
            output,
            allowance,
            has_refused: false,
        }
    }

    pub(super) async fn serve(mut self, mut input: Input) -> Result<()> {
        loop {
            let has_output = !self.output.is_empty();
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
                    if self.handle(packet?).await?.is_break() {
                        return self.finish().await;
                    }
                }
                flushed = self.output.flush(), if has_output => flushed?,
            }
        }
    }

    async fn finish(&mut self) -> Result<()> {
        self.complete_writes().await?;
        self.output.flush().await
    }

    async fn handle(&mut self, packet: Packet) -> Result<ControlFlow<()>> {
        let (xid, request, for_identities) = self.parse(&packet.bytes).await?;
        let bytes = packet.bytes.len() + for_identities.num_permits();
        drop(packet.bytes);
        if !matches!(request, Request::Write { .. }) {
            self.complete_writes().await?;
        }
        let mut for_body = None;
        let (zxid, body) = match request {
            Request::Write { opcodes, operations } => {
                let identities = Identities::clone(&self.identities);
                let reservations = [packet.reservation, for_identities];
                let write = Write { xid, opcodes, operations, identities, bytes, reservations };
                self.pipeline.push(write, &self.session);
                return Ok(ControlFlow::Continue(()));
            }
            Request::Read(read) => self.look_up(read, &mut for_body).await?,
            Request::SetWatches(lists) => {
                self.read(|tree, watcher| reads::set_watches(tree, lists, watcher)).await?
            }
            Request::Sync { path } => {
                self.output.flush().await?;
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
        self.respond(Response { xid, zxid, body }).await?;
        self.output.hold(for_body.into_iter().chain([packet.reservation]));
        Ok(ControlFlow::Continue(()))
    }

    /// Also reserves the copies of the connection's identities, which can far exceed the packet of a write.
    async fn parse(&mut self, packet: &[u8]) -> Result<(i32, Request, Reservation)> {
        let (xid, request) = Request::parse(packet, &self.identities)?;
        let copies = if let Request::Write { operations, .. } = &request { 1 + operations.len() } else { 0 };
        let bytes = (copies * bytes_of(&self.identities)).min(MAX_PACKET_BYTES);
        if let Some(reservation) = self.allowance.try_reserve(bytes) {
            return Ok((xid, request, reservation));
        }
        drop(request);
        let reservation = self.wait_for_memory(bytes).await?;
        Ok((xid, Request::parse(packet, &self.identities)?.1, reservation))
    }

    /// Reads a znode, and leaves a reservation for the result in `reserved`.
    ///
    /// Only the read shows how large its result is. One that does not fit is dropped without setting a watch,
    /// and repeated once that much is reserved.
    async fn look_up(&mut self, read: Read, reserved: &mut Option<Reservation>) -> Result<(u64, Body)> {
        let read = Arc::new(read);
        loop {
            let read = read.clone();
            let identities = self.identities.clone();
            let allowance = self.allowance.clone();
            let earlier = reserved.take();
            let attempt = self.read(move |tree, watcher| {
                let body = reads::look_up(tree, &read, &identities)?;
                let bytes = body.as_ref().map_or(0, Writer::size);
                let sufficient = earlier.filter(|earlier| earlier.num_permits() >= bytes);
                let Some(reservation) = sufficient.or_else(|| allowance.try_reserve(bytes)) else {
                    return Ok(Err(bytes));
                };
                reads::set_watch(&read, &body, watcher)?;
                Ok(Ok((body, reservation)))
            });
            match attempt.await? {
                (zxid, Ok((body, reservation))) => {
                    *reserved = Some(reservation);
                    return Ok((zxid, body));
                }
                (_, Err(bytes)) => *reserved = Some(self.wait_for_memory(bytes).await?),
            }
        }
    }

    /// First returns all that this connection has reserved, because others may be waiting for it.
    async fn wait_for_memory(&mut self, bytes: usize) -> Result<Reservation> {
        self.finish().await?;
        Ok(self.allowance.reserve(bytes).await)
    }

    /// Runs a closure on the local replica. No command comes between its read and the watches that it sets.
    async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&Tree, &Watcher) -> Result<T> + Send + 'static,
    ) -> Result<(u64, T)> {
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
                flushed = self.output.flush(), if !self.output.is_empty() => flushed?,
            }
        }
        Ok(())
    }

    async fn complete(&mut self, completed: Completed) -> Result<()> {
        self.session.renewed_at(completed.submitted);
        self.respond(completed.response).await?;
        self.output.hold(completed.reservations);
        Ok(())
    }

    async fn respond(&mut self, response: Response) -> Result<()> {
        self.renew_if_due().await?;
        self.send(response).await
    }

    /// Must precede each packet, so that the session outlasts the client's trust in it. For the same reason,
    /// the output is flushed before each wait for the store.
    async fn renew_if_due(&mut self) -> Result<()> {
        if self.session.needs_renewal() {
            self.output.flush().await?;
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
        self.output.feed(response.encode()).await
    }

    async fn notify(&mut self, notification: Notification) -> Result<()> {
        if notification.acl.require(acl::READ, &self.identities).is_ok() {
            self.output.feed(notification.encode()).await?;
        }
        Ok(())
    }
}

fn bytes_of(identities: &Identities) -> usize {
    identities.iter().map(String::len).sum()
}
