//! Encodes and decodes the messages inside lanes. Each tag is valid in only one lane.
//!
//! | lane | tag | message | fields |
//! |---|---|---|---|
//! | calls | 0 | send | type u16, body |
//! | calls | 1 | request | id, type u16, remaining time in µs, body |
//! | calls | 2 | open | channel, type u16, window, body |
//! | calls | 3 | channel data | channel, body |
//! | calls | 4 | channel close | channel |
//! | calls | 5 | channel left | channel |
//! | calls | 6 | channel piece | channel, bytes |
//! | calls | 7 | channel failure | channel, the handler's error |
//! | calls | 8 | request cancelled | request id |
//! | calls | 9 | request is a straggler | request id |
//! | calls | 10 | request of a quorum, which may become a straggler | those of a request |
//! | replies | 16 | reply | request id, outcome u8, body |
//! | replies | 17 | probe | initiator (life), its wait, request id |
//! | replies | 18 | channel credit | channel, limit |
//! | replies | 19 | channel refusal | channel, reason u8 |
//! | replies | 20 | snapshot request | id, merge u8, vector |
//! | replies | 21 | snapshot refusal | id, reason u8 |
//! | replies | 22 | send refusal | end offset of the send in the call lane |
//! | replies | 23 | reply piece | request id, bytes |
//! | bulk | 32 | snapshot header | id, length, vector |
//! | bulk | 33 | snapshot chunk | bytes |
//!
//! Numbers are varints unless a width is given. Channels are identified by the sender's id. A version vector
//! is a count, followed by a `Life` and a varint for each origin in ascending order.
//!
//! Pieces are the start of the body of the next channel data or reply with the same id.

use super::lane::Lane;
use crate::call::{ChannelEnd, Interest, Outcome, StateRefusal};
use crate::claim::Vector;
use crate::codec::{CodecError, Reader, put_life, put_varint};
use crate::id::{ChannelId, Life, RequestId};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// An upper bound on the size of the fields that precede a message body.
pub(super) const MAX_FIELDS: usize = 64;
/// Maximum size of a message without a body. It fits a version vector of about 40 000 origins.
pub(crate) const MAX_BODYLESS_MESSAGE: usize = 1 << 20;

#[derive(Debug)]
pub(super) enum Message {
    Send { ty: u16, body: Bytes },
    Request { id: RequestId, ty: u16, remaining: Duration, is_of_quorum: bool, body: Bytes },
    Interest { id: RequestId, interest: Interest },
    Open { channel: ChannelId, ty: u16, window: u64, body: Bytes },
    ChannelData { channel: ChannelId, body: Bytes },
    ChannelClose { channel: ChannelId },
    ChannelLeft { channel: ChannelId },
    ChannelPiece { channel: ChannelId, bytes: Bytes },
    ChannelFailure { channel: ChannelId, text: Bytes },
    ReplyPiece { id: RequestId, bytes: Bytes },
    Reply { id: RequestId, outcome: Outcome, body: Bytes },
    Probe { initiator: Life, wait: u64, request: RequestId },
    ChannelCredit { channel: ChannelId, limit: u64 },
    ChannelRefusal { channel: ChannelId, why: ChannelEnd },
    SnapshotRequest { ask: u64, merge: bool, vector: Vector },
    SnapshotRefusal { ask: u64, why: StateRefusal },
    SendRefusal { end: u64 },
    SnapshotHeader { ask: u64, len: u64, vector: Vector },
    SnapshotChunk { bytes: Bytes },
}

impl Message {
    /// Decodes a message whose length prefix has been removed.
    pub(super) fn read(lane: Lane, bytes: Bytes) -> Result<Message, CodecError> {
        let mut reader = Reader::new(bytes);
        let tag = reader.u8()?;
        match lane {
            Lane::Calls => read_call(tag, reader),
            Lane::Replies => read_reply(tag, reader),
            Lane::Bulk => read_bulk(tag, reader),
        }
    }
}

fn read_call(tag: u8, mut reader: Reader) -> Result<Message, CodecError> {
    Ok(match tag {
        0 => Message::Send { ty: reader.u16()?, body: reader.rest() },
        1 | 10 => {
            let id = RequestId(reader.varint()?);
            let ty = reader.u16()?;
            let remaining = Duration::from_micros(reader.varint()?);
            Message::Request { id, ty, remaining, is_of_quorum: tag == 10, body: reader.rest() }
        }
        2 => {
            let channel = channel(&mut reader)?;
            let ty = reader.u16()?;
            let window = reader.varint()?;
            Message::Open { channel, ty, window, body: reader.rest() }
        }
        3 => Message::ChannelData { channel: channel(&mut reader)?, body: reader.rest() },
        4 => expect_end(Message::ChannelClose { channel: channel(&mut reader)? }, reader)?,
        5 => expect_end(Message::ChannelLeft { channel: channel(&mut reader)? }, reader)?,
        6 => Message::ChannelPiece { channel: channel(&mut reader)?, bytes: reader.rest() },
        7 => Message::ChannelFailure { channel: channel(&mut reader)?, text: reader.rest() },
        8 | 9 => {
            let interest = if tag == 8 { Interest::Cancelled } else { Interest::Straggler };
            expect_end(Message::Interest { id: RequestId(reader.varint()?), interest }, reader)?
        }
        _ => return Err(CodecError::Invalid("tag of a call")),
    })
}

fn read_reply(tag: u8, mut reader: Reader) -> Result<Message, CodecError> {
    let message = match tag {
        16 => {
            let id = RequestId(reader.varint()?);
            let outcome = outcome(&mut reader)?;
            return Ok(Message::Reply { id, outcome, body: reader.rest() });
        }
        17 => Message::Probe {
            initiator: reader.life()?,
            wait: reader.varint()?,
            request: RequestId(reader.varint()?),
        },
        18 => Message::ChannelCredit { channel: channel(&mut reader)?, limit: reader.varint()? },
        19 => Message::ChannelRefusal { channel: channel(&mut reader)?, why: channel_end(&mut reader)? },
        20 => Message::SnapshotRequest {
            ask: reader.varint()?,
            merge: one_of(&[false, true], &mut reader, "flag")?,
            vector: read_vector(&mut reader)?,
        },
        21 => Message::SnapshotRefusal { ask: reader.varint()?, why: refusal(&mut reader)? },
        22 => Message::SendRefusal { end: reader.varint()? },
        23 => return Ok(Message::ReplyPiece { id: RequestId(reader.varint()?), bytes: reader.rest() }),
        _ => return Err(CodecError::Invalid("tag of a reply")),
    };
    expect_end(message, reader)
}

fn read_bulk(tag: u8, mut reader: Reader) -> Result<Message, CodecError> {
    match tag {
        32 => {
            let ask = reader.varint()?;
            let len = reader.varint()?;
            let vector = read_vector(&mut reader)?;
            expect_end(Message::SnapshotHeader { ask, len, vector }, reader)
        }
        33 => Ok(Message::SnapshotChunk { bytes: reader.rest() }),
        _ => Err(CodecError::Invalid("tag of a state")),
    }
}

fn expect_end(message: Message, reader: Reader) -> Result<Message, CodecError> {
    reader.end().map(|()| message)
}

/// Reads a channel id and converts it to the local id. The lowest bit is 0 at the opener and 1 at the other
/// end.
fn channel(reader: &mut Reader) -> Result<ChannelId, CodecError> {
    Ok(ChannelId(reader.varint()? ^ 1))
}

/// Reads one byte as an index into `values`.
fn one_of<T: Copy>(values: &[T], reader: &mut Reader, field: &'static str) -> Result<T, CodecError> {
    values.get(usize::from(reader.u8()?)).copied().ok_or(CodecError::Invalid(field))
}

fn outcome(reader: &mut Reader) -> Result<Outcome, CodecError> {
    one_of(&[Outcome::Ok, Outcome::NoHandler, Outcome::Busy, Outcome::Remote], reader, "outcome")
}

fn channel_end(reader: &mut Reader) -> Result<ChannelEnd, CodecError> {
    let ends = [None, Some(ChannelEnd::NoHandler), Some(ChannelEnd::Busy)];
    one_of(&ends, reader, "channel end")?.ok_or(CodecError::Invalid("channel end"))
}

fn refusal(reader: &mut Reader) -> Result<StateRefusal, CodecError> {
    use StateRefusal::{NoState, NotCovering, NotReady, PeerDown};
    one_of(&[NotCovering, NotReady, PeerDown, NoState], reader, "state refusal")
}

fn read_vector(reader: &mut Reader) -> Result<Vector, CodecError> {
    let count = reader.count(MAX_BODYLESS_MESSAGE, 17, "vector")?;
    let mut vector = Vector::new();
    for _ in 0..count {
        let life = reader.life()?;
        let last = reader.varint()?;
        if vector.last_key_value().is_some_and(|(before, _)| *before >= life) {
            return Err(CodecError::Invalid("order of a vector"));
        }
        vector.insert(life, last);
    }
    Ok(vector)
}

fn put_vector(out: &mut Vec<u8>, vector: &Vector) {
    put_varint(out, vector.len() as u64);
    for (life, last) in vector {
        put_life(out, *life);
        put_varint(out, *last);
    }
}

fn put_ty(out: &mut Vec<u8>, ty: u16) {
    out.extend_from_slice(&ty.to_le_bytes());
}

fn put_tag(out: &mut Vec<u8>, tag: u8, number: u64) {
    out.clear();
    out.push(tag);
    put_varint(out, number);
}

// Each function below clears `out` and writes the tag and fields of one message. The lane appends the body.

pub(super) fn put_send(out: &mut Vec<u8>, ty: u16) {
    out.clear();
    out.push(0);
    put_ty(out, ty);
}

/// Writes a request header, and returns the encoded length of its last field, the remaining time.
pub(super) fn put_request(
    out: &mut Vec<u8>,
    id: RequestId,
    ty: u16,
    remaining: Duration,
    is_of_quorum: bool,
) -> usize {
    put_tag(out, if is_of_quorum { 10 } else { 1 }, id.0);
    put_ty(out, ty);
    let before = out.len();
    put_varint(out, u64::try_from(remaining.as_micros()).unwrap_or(u64::MAX));
    out.len() - before
}

pub(super) fn put_cancelled(out: &mut Vec<u8>, id: RequestId) {
    put_tag(out, 8, id.0);
}

pub(super) fn put_straggler(out: &mut Vec<u8>, id: RequestId) {
    put_tag(out, 9, id.0);
}

pub(super) fn put_open(out: &mut Vec<u8>, channel: ChannelId, ty: u16, window: u64) {
    put_tag(out, 2, channel.0);
    put_ty(out, ty);
    put_varint(out, window);
}

pub(super) fn put_channel_data(out: &mut Vec<u8>, channel: ChannelId) {
    put_tag(out, 3, channel.0);
}

pub(super) fn put_channel_close(out: &mut Vec<u8>, channel: ChannelId) {
    put_tag(out, 4, channel.0);
}

pub(super) fn put_channel_left(out: &mut Vec<u8>, channel: ChannelId) {
    put_tag(out, 5, channel.0);
}

pub(super) fn put_channel_piece(out: &mut Vec<u8>, channel: ChannelId) {
    put_tag(out, 6, channel.0);
}

pub(super) fn put_channel_failure(out: &mut Vec<u8>, channel: ChannelId) {
    put_tag(out, 7, channel.0);
}

pub(super) fn put_reply_piece(out: &mut Vec<u8>, id: RequestId) {
    put_tag(out, 23, id.0);
}

pub(super) fn put_reply(out: &mut Vec<u8>, id: RequestId, outcome: Outcome) {
    put_tag(out, 16, id.0);
    out.push(outcome as u8);
}

pub(super) fn put_probe(out: &mut Vec<u8>, initiator: Life, wait: u64, request: RequestId) {
    out.clear();
    out.push(17);
    put_life(out, initiator);
    put_varint(out, wait);
    put_varint(out, request.0);
}

pub(super) fn put_channel_credit(out: &mut Vec<u8>, channel: ChannelId, limit: u64) {
    put_tag(out, 18, channel.0);
    put_varint(out, limit);
}

pub(super) fn put_channel_refusal(out: &mut Vec<u8>, channel: ChannelId, why: ChannelEnd) {
    put_tag(out, 19, channel.0);
    out.push(if why == ChannelEnd::NoHandler { 1 } else { 2 });
}

pub(super) fn put_snapshot_request(out: &mut Vec<u8>, ask: u64, merge: bool, vector: &Vector) {
    put_tag(out, 20, ask);
    out.push(u8::from(merge));
    put_vector(out, vector);
}

pub(super) fn put_send_refusal(out: &mut Vec<u8>, end: u64) {
    put_tag(out, 22, end);
}

pub(super) fn put_snapshot_refusal(out: &mut Vec<u8>, ask: u64, why: StateRefusal) {
    put_tag(out, 21, ask);
    out.push(why as u8);
}

pub(super) fn put_snapshot_header(out: &mut Vec<u8>, ask: u64, len: u64, vector: &Vector) {
    put_tag(out, 32, ask);
    put_varint(out, len);
    put_vector(out, vector);
}

pub(super) fn put_snapshot_chunk(out: &mut Vec<u8>) {
    out.clear();
    out.push(33);
}
