//! Holds back *bulk data*, which is channel messages and large replies, so that other messages can overtake
//! it.
//!
//! Nothing overtakes the bytes in a lane, so bulk data enters its lane only as the [`Pacer`] allows, and a
//! large message does so in pieces. Until then it waits in a *flow*. Each flow is ordered, and the flows of a
//! lane are served round-robin. A channel is one flow, and so are the replies of one [`size_class`].
//!
//! Only one message of each size class is incomplete at a time. Otherwise a busy link would advance all large
//! messages and complete none in time, and the receiver would have to hold them all.
//!
//! The credit of a channel bounds its flow. While too many replies wait, the peer gets no further credit for
//! calls.
//!
//! Invariant: while a flow exists, its lane has unacknowledged bytes. Their acknowledgement resumes the flow,
//! and a session with empty lanes has no backlog.

use super::lane::{Lane, SendBuffer};
use super::message;
use super::pacer::{MIN_BATCH, Pacer};
use crate::call::Outcome;
use crate::config::MAX_MESSAGE;
use crate::id::{ChannelId, RequestId};
use crate::sorted::SortedMap;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// A channel message up to this size may exceed the pacer's limit by half, so that an interactive channel
/// does not wait for a whole round of bulk transfers.
const SMALL_MESSAGE: usize = 1024;

/// The most messages of a lane that are incomplete at once. Receivers enforce it.
pub(super) const MAX_INCOMPLETE: usize = 8;
const _: () = assert!(size_class(MAX_MESSAGE) - size_class(MIN_BATCH) < MAX_INCOMPLETE as u32);

/// The messages of a class differ in size by less than a factor of four.
const fn size_class(len: usize) -> u32 {
    len.ilog2() / 2
}

/// The fields of a message that may have to wait.
#[derive(Clone, Copy, Debug)]
pub(super) enum Header {
    Data(ChannelId),
    Close(ChannelId),
    Left(ChannelId),
    Failure(ChannelId),
    Reply(RequestId, Outcome),
}

impl Header {
    fn flow(self, len: usize) -> u64 {
        match self {
            Header::Data(id) | Header::Close(id) | Header::Left(id) | Header::Failure(id) => id.0,
            Header::Reply(..) => u64::from(size_class(len)),
        }
    }

    fn ends_channel(self) -> bool {
        !matches!(self, Header::Data(_) | Header::Reply(..))
    }

    /// Encodes the fields. The last piece of a message is encoded like a whole message.
    fn put(self, out: &mut Vec<u8>, is_last: bool) {
        match self {
            Header::Data(channel) if is_last => message::put_channel_data(out, channel),
            Header::Data(channel) => message::put_channel_piece(out, channel),
            Header::Close(channel) => message::put_channel_close(out, channel),
            Header::Left(channel) => message::put_channel_left(out, channel),
            Header::Failure(channel) => message::put_channel_failure(out, channel),
            Header::Reply(request, outcome) if is_last => message::put_reply(out, request, outcome),
            Header::Reply(request, _) => message::put_reply_piece(out, request),
        }
    }
}

/// A lane, as its backlog writes to it.
pub(super) struct PacedLane<'a> {
    pub(super) lane: Lane,
    pub(super) buffer: &'a mut SendBuffer,
    pub(super) pacer: &'a mut Pacer,
    pub(super) scratch: &'a mut Vec<u8>,
}

impl PacedLane<'_> {
    /// Returns how much of a body of `len` bytes goes into the next piece.
    fn piece_len(&self, header: Header, len: usize) -> usize {
        if header.ends_channel() { len } else { len.min(self.pacer.batch_len(self.lane)) }
    }

    /// Returns the number of bytes that the lane has grown by.
    fn write(&mut self, header: Header, piece: &[u8], is_last: bool) -> usize {
        let start = self.buffer.end();
        header.put(self.scratch, is_last);
        self.buffer.push(self.scratch, piece);
        let len = (self.buffer.end() - start) as usize;
        self.pacer.written(self.lane, len, self.buffer.end());
        len
    }

    /// Returns whether a message that is the first of its flow can enter the lane at once.
    fn admits(&self, header: Header, len: usize) -> bool {
        match len {
            _ if header.ends_channel() => true,
            ..=SMALL_MESSAGE => self.pacer.in_flight(self.lane) < self.pacer.limit(self.lane) / 2 * 3,
            _ => self.pacer.has_capacity(self.lane) && self.piece_len(header, len) == len,
        }
    }
}

#[derive(Debug, Default)]
struct Flow {
    /// The body of the first message is without the pieces that are already in the lane.
    messages: VecDeque<(Header, Bytes)>,
    /// The size class of the first message, while it is incomplete.
    incomplete: Option<u32>,
}

impl Flow {
    /// Returns the size class that the next piece would newly occupy.
    fn class_to_occupy(&self, lane: &PacedLane<'_>) -> Option<u32> {
        let (header, body) = self.messages.front().filter(|_| self.incomplete.is_none())?;
        (lane.piece_len(*header, body.len()) < body.len()).then(|| size_class(body.len()))
    }

    /// Writes about one batch, and returns the length of its bodies. Only its first piece may start to split
    /// a message, because other flows may be waiting for that size class.
    fn write_batch(&mut self, lane: &mut PacedLane<'_>) -> usize {
        self.incomplete = self.incomplete.or(self.class_to_occupy(lane));
        let mut written = 0;
        let mut bodies = 0;
        while written < lane.pacer.batch_len(lane.lane)
            && self.class_to_occupy(lane).is_none()
            && let Some((header, body)) = self.messages.front_mut()
        {
            let piece = body.split_to(lane.piece_len(*header, body.len()));
            bodies += piece.len();
            written += lane.write(*header, &piece, body.is_empty());
            if body.is_empty() {
                self.messages.pop_front();
                self.incomplete = None;
            }
        }
        bodies
    }
}

/// The waiting messages of one lane.
#[derive(Debug, Default)]
pub(super) struct BulkBacklog {
    /// No flow is empty.
    flows: SortedMap<u64, Flow>,
    /// The size classes of the incomplete messages.
    occupied: Vec<u32>,
    /// The keys of `flows`, in round-robin order.
    schedule: VecDeque<u64>,
    bytes: usize,
}

impl BulkBacklog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the channels that have waiting messages.
    pub(super) fn channels(&self) -> impl Iterator<Item = ChannelId> {
        self.schedule.iter().map(|key| ChannelId(*key))
    }

    pub(super) fn send(&mut self, mut lane: PacedLane<'_>, header: Header, body: &[u8]) {
        let key = header.flow(body.len());
        if !self.flows.contains_key(&key) {
            if lane.admits(header, body.len()) {
                lane.write(header, body, true);
                return;
            }
            self.schedule.push_back(key);
        }
        self.flows.entry(key).or_default().messages.push_back((header, Bytes::copy_from_slice(body)));
        self.bytes += body.len();
        self.resume(lane);
    }

    /// Moves messages into the lane while it has capacity.
    pub(super) fn resume(&mut self, mut lane: PacedLane<'_>) {
        while lane.pacer.has_capacity(lane.lane)
            && let Some(key) = self.next_flow(&lane)
        {
            let flow = self.flows.get_mut(&key).expect("only existing flows are scheduled");
            self.occupied.retain(|class| Some(*class) != flow.incomplete);
            self.bytes -= flow.write_batch(&mut lane);
            self.occupied.extend(flow.incomplete);
            if flow.messages.is_empty() {
                self.flows.remove(&key);
            } else {
                self.schedule.push_back(key);
            }
        }
    }

    /// A flow that waits for its size class keeps its place. The flow that occupies the class is always
    /// ready.
    fn next_flow(&mut self, lane: &PacedLane<'_>) -> Option<u64> {
        let is_ready =
            |key| self.flows[key].class_to_occupy(lane).is_none_or(|class| !self.occupied.contains(&class));
        self.schedule.remove(self.schedule.iter().position(is_ready)?)
    }

    /// Drops the messages of a channel that the peer no longer reads.
    pub(super) fn discard(&mut self, channel: ChannelId) {
        if let Some(flow) = self.flows.remove(&channel.0) {
            self.bytes -= flow.messages.iter().map(|(_, body)| body.len()).sum::<usize>();
            self.occupied.retain(|class| Some(*class) != flow.incomplete);
            self.schedule.retain(|key| *key != channel.0);
        }
    }
}
