//! Reads and writes the packets of a connection. Neither direction keeps a large buffer after its use.

use super::memory::{Allowance, Reservation};
use crate::wire::MAX_PACKET_BYTES;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use devts_example_server::connections::{REQUEST_TIMEOUT, Slot};
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, try_unfold};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::time::timeout;

/// Responses share a system call until they have this size.
const BATCH_BYTES: usize = 8 << 10;

pub(super) struct Packet {
    pub(super) bytes: Vec<u8>,
    pub(super) reservation: Reservation,
}

/// As a stream, it keeps a partial packet when a `select!` takes another branch.
pub(super) type Input = BoxStream<'static, Result<Packet>>;

pub(super) fn input(socket: impl AsyncRead + Send + Unpin + 'static, allowance: Allowance) -> Input {
    let packets = try_unfold((BufReader::new(socket), allowance), |(mut socket, allowance)| async move {
        let packet = read_packet(&mut socket, &allowance).await?;
        Ok(packet.map(|packet| (packet, (socket, allowance))))
    });
    packets.boxed()
}

/// Returns `None` if the client has closed the connection.
async fn read_packet(
    socket: &mut (impl AsyncBufRead + Unpin),
    allowance: &Allowance,
) -> Result<Option<Packet>> {
    if socket.fill_buf().await?.is_empty() {
        return Ok(None);
    }
    let length = socket.read_u32().await? as usize;
    ensure!(length <= MAX_PACKET_BYTES, "a packet exceeds {MAX_PACKET_BYTES} bytes, or has another protocol");
    let reservation = allowance.reserve(length).await;
    let mut bytes = Vec::with_capacity(length);
    let mut rest = socket.take(length as u64);
    while bytes.len() < length {
        let count = timeout(REQUEST_TIMEOUT, rest.read_buf(&mut bytes)).await;
        ensure!(count.context("the rest of a packet has not arrived")?? > 0, "a packet is cut short");
    }
    Ok(Some(Packet { bytes, reservation }))
}

/// A client that does not read blocks its connection, because this buffers only one batch and one packet.
pub(super) struct Output {
    socket: OwnedWriteHalf,
    slot: Arc<Slot>,
    buffer: Vec<u8>,
    written: usize,
    /// Those of the packets in the buffer.
    reservations: Vec<Reservation>,
}

impl Output {
    pub(super) fn new(socket: OwnedWriteHalf, slot: Arc<Slot>) -> Output {
        Output { socket, slot, buffer: Vec::new(), written: 0, reservations: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Adds a packet to the batch.
    pub(super) async fn feed(&mut self, packet: Bytes) -> Result<()> {
        if self.buffer.len() >= BATCH_BYTES {
            self.flush().await?;
        }
        self.buffer.extend_from_slice(&(packet.len() as u32).to_be_bytes());
        self.buffer.extend_from_slice(&packet);
        Ok(())
    }

    /// Keeps reservations until the packet that was fed last has been written.
    pub(super) fn hold(&mut self, reservations: impl IntoIterator<Item = Reservation>) {
        self.reservations.extend(reservations);
    }

    pub(super) async fn send(&mut self, packet: Bytes) -> Result<()> {
        self.feed(packet).await?;
        self.flush().await
    }

    /// This is cancel safe.
    pub(super) async fn flush(&mut self) -> Result<()> {
        while let rest @ [_, ..] = &self.buffer[self.written..] {
            let write = poll_fn(|cx| self.slot.after_write(Pin::new(&mut self.socket).poll_write(cx, rest)));
            self.written += write.await?;
        }
        self.written = 0;
        self.buffer.clear();
        if self.buffer.capacity() > 2 * BATCH_BYTES {
            self.buffer = Vec::new();
        }
        self.reservations.clear();
        Ok(())
    }
}
