//! Streams the bytes of a snapshot through a channel. A stream may take any time, but must not stall.
//!
//! A channel ends with the link that it uses. The sender then opens another one with [`ResumeSnapshot`], the
//! receiver responds with what it has [`Received`], and the sender repeats the pieces that were lost. A
//! receiver that is not waiting for that sender closes the channel instead, and the transfer starts over.

use crate::server::life_cycle::epoch::EpochWatch;
use crate::storage::discard::discard;
use bytes::Bytes;
use devts::errors::ChannelError;
use devts::toolkit::unblock_disk;
use devts::{Channel, Cluster, Event, NodeId};
use futures_channel::mpsc;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::lock::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::pin::pin;
use std::time::Duration;

/// The size of a message.
const PIECE: usize = 64 << 10;
/// The size of a read or a write on a blocking thread. It equals the initial window of a channel, so the
/// network is busy meanwhile.
pub(in crate::server) const BLOCK: usize = 256 << 10;
/// The time after which a partial block is sent, so that a slow source does not look like a stalled one.
const FLUSH_AFTER: Duration = Duration::from_secs(1);
/// How long either end waits for the other, which includes the time for which their link is away.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between two attempts to resume a stream.
const RESUME_RETRY: Duration = Duration::from_millis(250);

/// Opens a channel that continues the sender's stream.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.resume-snapshot", codec = "cbor", background)]
pub(crate) struct ResumeSnapshot {}

/// A position in a stream. Streams have no id, so the checksum keeps one from continuing another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Received {
    pieces: u64,
    checksum: u32,
}

impl Received {
    fn add(&mut self, piece: &[u8]) {
        self.pieces += 1;
        self.checksum = crc32c::crc32c_append(self.checksum, piece);
    }
}

pub(crate) type ReceivingChannel = Channel<Received, Bytes>;

/// Why a stream was not sent completely.
pub(in crate::server) enum Interruption {
    /// The receiver has declined the snapshot or has gone. It logs any failure of its own.
    Closed,
    /// The receiver takes no more bytes.
    Stalled(String),
    /// The source has failed or stalled.
    Unreadable(String),
}

/// The sending end of a stream.
pub(in crate::server) struct Outbound {
    node: Cluster,
    channel: Channel<Bytes, Received>,
    sent: Received,
    /// The last pieces, each with the position before it. They fill the channel's send queue and its largest
    /// window, which is all that a broken channel can lose.
    recent: VecDeque<(Received, Bytes)>,
    recent_len: usize,
}

impl Outbound {
    pub(in crate::server) fn new(node: Cluster, channel: Channel<Bytes, Received>) -> Outbound {
        Outbound { node, channel, sent: Received::default(), recent: VecDeque::new(), recent_len: 0 }
    }

    /// Sends all bytes of a source, which is only read and dropped on blocking threads.
    pub(in crate::server) async fn send_all(
        &mut self,
        mut source: impl Read + Send + 'static,
    ) -> Result<(), Interruption> {
        loop {
            let clock = self.node.clone();
            let read = unblock_disk(&self.node, move || {
                read_block(&mut source, &clock).map(|block| (!block.is_empty()).then_some((block, source)))
            });
            let read = self.node.with_timeout(STALL_TIMEOUT, read).await;
            let read = read.map_err(|_| Interruption::Unreadable(stalled("reading it")))?;
            let Some((block, rest)) = read.map_err(|error| Interruption::Unreadable(error.to_string()))?
            else {
                return Ok(());
            };
            source = rest;
            for piece in block.chunks(PIECE) {
                if let Err(interruption) = self.send(block.slice_ref(piece)).await {
                    discard(&self.node, source);
                    return Err(interruption);
                }
            }
        }
    }

    pub(in crate::server) async fn send(&mut self, piece: Bytes) -> Result<(), Interruption> {
        self.remember(piece.clone());
        match self.transmit(piece).await {
            Err(Interruption::Closed) => self.resume().await,
            outcome => outcome,
        }
    }

    /// Waits until the receiver has closed the channel.
    pub(in crate::server) async fn finish(&mut self) -> Result<(), Interruption> {
        while self.channel.recv().await.is_err() {
            self.resume().await?;
        }
        Ok(())
    }

    fn remember(&mut self, piece: Bytes) {
        let before = self.sent;
        self.sent.add(&piece);
        self.recent_len += piece.len();
        self.recent.push_back((before, piece));
        while self.recent_len > 2 * (self.node.config().engine.channel_window + BLOCK)
            && let Some((_, oldest)) = self.recent.pop_front()
        {
            self.recent_len -= oldest.len();
        }
    }

    async fn transmit(&self, piece: Bytes) -> Result<(), Interruption> {
        match self.node.with_timeout(STALL_TIMEOUT, self.channel.send(piece)).await {
            Ok(sent) => sent.map_err(|_| Interruption::Closed),
            Err(_) => Err(Interruption::Stalled(stalled("the receiver"))),
        }
    }

    /// Continues on a new channel, and repeats the pieces that the receiver is missing.
    async fn resume(&mut self) -> Result<(), Interruption> {
        'reopening: loop {
            let reopened =
                self.node.with_timeout(STALL_TIMEOUT, reopen(&self.node, self.channel.peer())).await;
            let (channel, received) = reopened.ok().flatten().ok_or(Interruption::Closed)?;
            self.channel = channel;
            let mut starts = self.recent.iter().map(|(start, _)| *start).chain([self.sent]);
            let first = starts.position(|start| start == received).ok_or(Interruption::Closed)?;
            for (_, piece) in self.recent.range(first..) {
                match self.transmit(piece.clone()).await {
                    Err(Interruption::Closed) => continue 'reopening,
                    outcome => outcome?,
                }
            }
            return Ok(());
        }
    }
}

/// Retries until the receiver responds. Returns `None` if it does not continue the stream.
async fn reopen(node: &Cluster, to: NodeId) -> Option<(Channel<Bytes, Received>, Received)> {
    loop {
        let attempt = async {
            let channel: Channel<Bytes, Received> = node.open(to, ResumeSnapshot {}).await?;
            Ok(channel.recv().await?.map(|received| (channel, received)))
        };
        match attempt.await {
            Ok(resumed) => return resumed,
            Err(error) if is_link_failure(&error) => node.sleep(RESUME_RETRY).await,
            Err(_) => return None,
        }
    }
}

fn is_link_failure(error: &ChannelError) -> bool {
    matches!(error, ChannelError::PeerGone { .. } | ChannelError::NotMember { .. })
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

/// What a turn passes to the task that receives a stream.
enum Signal {
    Resumed(ReceivingChannel),
    /// Another snapshot is on offer, so a broken stream is not worth waiting for.
    OtherOffer,
}

/// Signals the task that receives the incoming transfer, if there is one.
#[derive(Debug, Default)]
pub(in crate::server) struct Resumptions(Option<Signalling>);

/// Each `mpsc::Sender` has a slot of its own in the queue, so offers cannot displace a resumption.
#[derive(Debug)]
struct Signalling {
    /// The node that sends the transfer.
    from: NodeId,
    resumptions: mpsc::Sender<Signal>,
    offers: mpsc::Sender<Signal>,
}

impl Resumptions {
    pub(super) fn on_resume(&mut self, channel: ReceivingChannel) {
        let sender = channel.peer();
        let signal = Signal::Resumed(channel);
        let refused = match &mut self.0 {
            Some(Signalling { from, resumptions, .. }) if *from == sender => {
                resumptions.try_send(signal).map_err(|full| full.into_inner())
            }
            _ => Err(signal),
        };
        if let Err(Signal::Resumed(channel)) = refused {
            channel.close();
        }
    }

    pub(super) fn on_other_offer(&mut self) {
        if let Some(Signalling { offers, .. }) = &mut self.0 {
            _ = offers.try_send(Signal::OtherOffer);
        }
    }
}

/// The receiving end of a stream.
pub(in crate::server) struct Inbound {
    pub(in crate::server) sender: NodeId,
    /// That of the member which has accepted the stream. Its successor cannot accept another one until this
    /// one has ended.
    epoch: EpochWatch,
    reader: Mutex<Reader>,
}

struct Reader {
    /// `None` while the stream is broken.
    channel: Option<ReceivingChannel>,
    signals: mpsc::Receiver<Signal>,
    received: Received,
}

impl Inbound {
    pub(in crate::server) fn new(
        channel: ReceivingChannel,
        epoch: EpochWatch,
        resumptions: &mut Resumptions,
    ) -> Inbound {
        let sender = channel.peer();
        let (offers, signals) = mpsc::channel(1);
        resumptions.0 = Some(Signalling { from: sender, resumptions: offers.clone(), offers });
        let reader = Reader { channel: Some(channel), signals, received: Received::default() };
        Inbound { sender, epoch, reader: Mutex::new(reader) }
    }

    pub(in crate::server) async fn receive(&self, node: &Cluster) -> Result<Bytes, String> {
        if self.epoch.has_ended() {
            return Err("the disk was closed".into());
        }
        let mut reader = self.reader.lock().await;
        node.with_timeout(STALL_TIMEOUT, reader.next_piece()).await.map_err(|_| stalled("the sender"))?
    }
}

impl Reader {
    async fn next_piece(&mut self) -> Result<Bytes, String> {
        loop {
            let event = match &self.channel {
                None => Either::Left(self.signals.next().await),
                Some(channel) => match select(self.signals.next(), pin!(channel.recv())).await {
                    Either::Left((signal, _)) => Either::Left(signal),
                    Either::Right((message, _)) => Either::Right(message),
                },
            };
            match event {
                Either::Right(Ok(Some(piece))) => {
                    self.received.add(&piece);
                    return Ok(piece);
                }
                Either::Right(Err(error)) if is_link_failure(&error) => self.channel = None,
                Either::Right(Err(error)) => return Err(error.to_string()),
                Either::Left(Some(Signal::Resumed(channel))) => {
                    _ = channel.send(self.received).await; // the next `recv` reports a failure
                    self.channel = Some(channel);
                }
                Either::Left(Some(Signal::OtherOffer)) if self.channel.is_some() => {}
                Either::Right(Ok(None)) | Either::Left(_) => {
                    return Err("the sender is gone or has given up; see its log".into());
                }
            }
        }
    }
}

/// To the other end, a channel that is merely dropped looks like a failed link.
impl Drop for Reader {
    fn drop(&mut self) {
        self.channel.iter().for_each(Channel::close);
    }
}

impl Drop for Outbound {
    fn drop(&mut self) {
        self.channel.close();
    }
}

fn stalled(subject: &str) -> String {
    format!("{subject} has made no progress for {STALL_TIMEOUT:?}")
}
