//! Streams the bytes of a snapshot through a channel. A stream may take any time, but must not stall.

use super::epoch::EpochWatch;
use crate::storage::discard::discard;
use bytes::Bytes;
use devts::toolkit::unblock_disk;
use devts::{Channel, Cluster};
use std::io::{self, Read};
use std::time::Duration;

/// The size of a message.
const PIECE: usize = 64 << 10;
/// The size of a read or a write on a blocking thread. It equals the default window of a channel, so the
/// network is busy meanwhile.
pub(super) const BLOCK: usize = 256 << 10;
/// The time after which a partial block is sent, so that a slow source does not look like a stalled one.
const FLUSH_AFTER: Duration = Duration::from_secs(1);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Outbound = Channel<Bytes, ()>;

/// The receiving end of a stream.
pub(super) struct Inbound {
    pub(super) channel: Channel<(), Bytes>,
    /// That of the member which has accepted the stream. Its successor cannot accept another one until this
    /// one has ended.
    pub(super) epoch: EpochWatch,
}

/// Why a stream was not sent completely.
pub(super) enum Interruption {
    /// The receiver has declined the snapshot or has gone. It logs any failure of its own.
    Closed,
    /// The receiver takes no more bytes.
    Stalled(String),
    /// The source has failed or stalled.
    Unreadable(String),
}

/// Sends all bytes of a source, which is only read and dropped on blocking threads.
pub(super) async fn send_all(
    node: &Cluster,
    channel: &Outbound,
    mut source: impl Read + Send + 'static,
) -> Result<(), Interruption> {
    loop {
        let clock = node.clone();
        let read = unblock_disk(node, move || {
            read_block(&mut source, &clock).map(|block| (!block.is_empty()).then_some((block, source)))
        });
        let read = node
            .with_timeout(STALL_TIMEOUT, read)
            .await
            .map_err(|_| Interruption::Unreadable(stalled("reading it")))?;
        let Some((block, rest)) = read.map_err(|error| Interruption::Unreadable(error.to_string()))? else {
            return Ok(());
        };
        source = rest;
        for piece in block.chunks(PIECE) {
            if let Err(interruption) = send_piece(node, channel, block.slice_ref(piece)).await {
                discard(node, source);
                return Err(interruption);
            }
        }
    }
}

/// Returns no bytes at the end of the source.
fn read_block(source: &mut impl Read, clock: &Cluster) -> io::Result<Bytes> {
    let deadline = clock.now() + FLUSH_AFTER;
    let mut block = vec![0; BLOCK];
    let mut len = 0;
    loop {
        let count = source.read(&mut block[len..])?;
        len += count;
        if count == 0 || len == BLOCK || clock.now() >= deadline {
            return Ok(Bytes::from(block).slice(..len));
        }
    }
}

pub(super) async fn send_piece(node: &Cluster, channel: &Outbound, piece: Bytes) -> Result<(), Interruption> {
    match node.with_timeout(STALL_TIMEOUT, channel.send(piece)).await {
        Ok(sent) => sent.map_err(|_| Interruption::Closed),
        Err(_) => Err(Interruption::Stalled(stalled("the receiver"))),
    }
}

pub(super) async fn receive_piece(node: &Cluster, inbound: &Inbound) -> Result<Bytes, String> {
    if inbound.epoch.has_ended() {
        return Err("the disk was closed".into());
    }
    let received =
        node.with_timeout(STALL_TIMEOUT, inbound.channel.recv()).await.map_err(|_| stalled("the sender"))?;
    received.map_err(|error| error.to_string())?.ok_or_else(|| "the sender has given up; see its log".into())
}

fn stalled(subject: &str) -> String {
    format!("{subject} has made no progress for {STALL_TIMEOUT:?}")
}
