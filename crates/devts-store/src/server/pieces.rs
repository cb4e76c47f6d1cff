//! Streams the bytes of a snapshot through a channel. A stream may take any time, but must not stall.

use crate::storage::discard::discard;
use bytes::Bytes;
use devts::toolkit::unblock_disk;
use devts::{Channel, Cluster};
use std::io::Read;
use std::time::Duration;

/// The size of a message.
const PIECE: usize = 64 << 10;
/// The size of a read or a write on a blocking thread. It equals the default window of a channel, so the network
/// is busy meanwhile.
pub(super) const BLOCK: usize = 256 << 10;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Outbound = Channel<Bytes, ()>;
pub(super) type Inbound = Channel<(), Bytes>;

/// Why a stream was not sent completely.
pub(super) enum Interruption {
    /// The receiver has declined the snapshot or has gone. It logs any failure of its own.
    Closed,
    Failed(String),
}

/// Sends all bytes of a source, which is only read and dropped on blocking threads.
pub(super) async fn send_all(
    node: &Cluster,
    channel: &Outbound,
    mut source: impl Read + Send + 'static,
) -> Result<(), Interruption> {
    loop {
        let read = unblock_disk(node, move || {
            let mut block = Vec::with_capacity(BLOCK);
            let len = source.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
            std::io::Result::Ok((len > 0).then(|| (Bytes::from(block), source)))
        });
        let read = node
            .with_timeout(STALL_TIMEOUT, read)
            .await
            .map_err(|_| Interruption::Failed(stalled("reading it")))?;
        let Some((block, rest)) = read.map_err(|error| Interruption::Failed(error.to_string()))? else {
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

pub(super) async fn send_piece(node: &Cluster, channel: &Outbound, piece: Bytes) -> Result<(), Interruption> {
    match node.with_timeout(STALL_TIMEOUT, channel.send(piece)).await {
        Ok(sent) => sent.map_err(|_| Interruption::Closed),
        Err(_) => Err(Interruption::Failed(stalled("the receiver"))),
    }
}

pub(super) async fn receive_piece(node: &Cluster, channel: &Inbound) -> Result<Bytes, String> {
    let received =
        node.with_timeout(STALL_TIMEOUT, channel.recv()).await.map_err(|_| stalled("the sender"))?;
    received.map_err(|error| error.to_string())?.ok_or_else(|| "the sender has given up; see its log".into())
}

fn stalled(subject: &str) -> String {
    format!("{subject} has made no progress for {STALL_TIMEOUT:?}")
}
