//! Decodes frame bodies. Validates field ranges, checks counts against the input length, and rejects trailing
//! bytes.

use super::frame::{Frame, IGNORABLE, LANES, RefuseCode, Tag};
use super::route::Piped;
use super::{DecodeError, hello, parts};
use crate::claim::EVENT_HEADER;
use crate::codec::{CodecError, Reader};
use crate::config::{MAX_CLAIMS, MAX_NAME, MAX_REPORTS};
use bytes::Bytes;

/// Decodes the body of a frame of type `number`.
pub(super) fn decode(number: u8, body: Bytes) -> Result<Frame, DecodeError> {
    let Some(tag) = Tag::of(number) else {
        return if number >= IGNORABLE {
            Ok(Frame::Skipped(number))
        } else {
            Err(DecodeError::UnknownFrame(number))
        };
    };
    match tag {
        Tag::Hello => hello::decode(body),
        Tag::Refuse => decode_exactly(tag, body, refuse),
        Tag::Resume => decode_exactly(tag, body, resume),
        Tag::Welcome => decode_exactly(tag, body, welcome),
        Tag::Members => decode_exactly(tag, body, |r| parts::claims(r, MAX_CLAIMS).map(Frame::Members)),
        Tag::Remembered => decode_exactly(tag, body, |r| parts::claims(r, MAX_CLAIMS).map(Frame::Remembered)),
        Tag::Reports => decode_exactly(tag, body, |r| parts::reports(r, MAX_REPORTS).map(Frame::Reports)),
        Tag::Digest => decode_exactly(tag, body, digest),
        Tag::Lacks => decode_exactly(tag, body, lacks),
        Tag::Behind => decode_exactly(tag, body, behind),
        Tag::Types => decode_exactly(tag, body, types),
        Tag::Have => decode_exactly(tag, body, |r| parts::positions(r, "position count").map(Frame::Have)),
        Tag::Want => decode_exactly(tag, body, |r| {
            parts::position(r).map(|(origin, from)| Frame::Want { origin, from })
        }),
        Tag::Run => decode_exactly(tag, body, run),
        Tag::Fragment => decode_exactly(tag, body, fragment),
        Tag::Gap => decode_exactly(tag, body, |r| {
            parts::position(r).map(|(origin, next)| Frame::Gap { origin, next })
        }),
        Tag::Stable => decode_exactly(tag, body, |r| {
            parts::position(r).map(|(origin, upto)| Frame::Stable { origin, upto })
        }),
        Tag::Credit => decode_exactly(tag, body, credit),
        Tag::Data => decode_exactly(tag, body, data),
        Tag::Ack => decode_exactly(tag, body, |r| parts::u64s(r).map(|received| Frame::Ack { received })),
        Tag::Heartbeat => decode_exactly(tag, body, |_| Ok(Frame::Heartbeat)),
        Tag::Alive => decode_exactly(tag, body, |_| Ok(Frame::Alive)),
        Tag::Leave => decode_exactly(tag, body, |_| Ok(Frame::Leave)),
        Tag::Pipe | Tag::PipeEnd | Tag::PipeCredit => decode_exactly(tag, body, |r| {
            Piped::read(tag, r).map(|(route, what)| Frame::Pipe { route, what })
        }),
    }
}

/// Decodes a body with `read`, and fails if any bytes remain.
fn decode_exactly(
    tag: Tag,
    body: Bytes,
    read: impl FnOnce(&mut Reader) -> Result<Frame, CodecError>,
) -> Result<Frame, DecodeError> {
    let mut r = Reader::new(body);
    let frame = read(&mut r).and_then(|frame| r.end().map(|()| frame));
    frame.map_err(|error| DecodeError::Body { frame: tag as u8, error })
}

/// Decodes a refusal. An unknown reason from a newer version is treated as `NotAdmitted`, keeping its text
/// and discarding its address.
fn refuse(r: &mut Reader) -> Result<Frame, CodecError> {
    let known = RefuseCode::from_number(r.u8()?);
    let min_version = r.u16()?;
    let max_version = r.u16()?;
    let text = r.string(MAX_NAME, "refusal text")?;
    let at = parts::optional_address(r)?.filter(|_| known.is_some());
    Ok(Frame::Refuse { reason: known.unwrap_or(RefuseCode::NotAdmitted), min_version, max_version, text, at })
}

fn resume(r: &mut Reader) -> Result<Frame, CodecError> {
    let down = parts::option(r, "down")?;
    let generation = r.u64()?;
    let peer_generation = r.u64()?;
    Ok(Frame::Resume { down, generation, peer_generation, received: parts::u64s(r)? })
}

fn welcome(r: &mut Reader) -> Result<Frame, CodecError> {
    let last = parts::flags(r, 1, "last")? == 1;
    let baseline = parts::positions(r, "baseline count")?;
    Ok(Frame::Welcome { baseline, donors: parts::nodes(r, "donor count")?, last })
}

fn lacks(r: &mut Reader) -> Result<Frame, CodecError> {
    let (origin, from) = parts::position(r)?;
    Ok(Frame::Lacks { origin, from, told: parts::flags(r, 1, "told")? == 1 })
}

fn behind(r: &mut Reader) -> Result<Frame, CodecError> {
    let (origin, upto) = parts::position(r)?;
    Ok(Frame::Behind { origin, upto, members: r.u32()?, depth: r.u8()? })
}

fn digest(r: &mut Reader) -> Result<Frame, CodecError> {
    Ok(Frame::Digest { view: r.u64()?, told: parts::flags(r, 1, "told")? == 1 })
}

fn types(r: &mut Reader) -> Result<Frame, CodecError> {
    let origin = r.life()?;
    let first = r.u16()?;
    let most = (1 << 16) - usize::from(first);
    Ok(Frame::Types { origin, first, entries: parts::entries(r, most)? })
}

/// Decodes a `Run` frame, which holds a batch of events. The events are validated later, when the event
/// history accepts them.
fn run(r: &mut Reader) -> Result<Frame, CodecError> {
    let origin = r.life()?;
    let first = r.u64()?;
    let count = r.u32()?;
    if first == 0 || first.checked_add(u64::from(count)).is_none() {
        return Err(CodecError::Invalid("first event"));
    }
    let events = take_rest(r)?;
    if count == 0 || (events.len() / EVENT_HEADER) < count as usize {
        return Err(CodecError::Invalid("event count"));
    }
    Ok(Frame::Run { origin, first, count, events })
}

fn fragment(r: &mut Reader) -> Result<Frame, CodecError> {
    let origin = r.life()?;
    let seq = r.u64()?;
    let total = r.u32()?;
    let offset = r.u32()?;
    if seq == 0 {
        return Err(CodecError::Invalid("sequence number"));
    }
    let bytes = take_rest(r)?;
    if bytes.is_empty() || u64::from(offset) + bytes.len() as u64 > u64::from(total) {
        return Err(CodecError::Invalid("fragment offset"));
    }
    Ok(Frame::Fragment { origin, seq, total, offset, bytes })
}

fn credit(r: &mut Reader) -> Result<Frame, CodecError> {
    let [events, calls, bulk] = parts::u64s(r)?;
    Ok(Frame::Credit { events, calls, bulk })
}

fn data(r: &mut Reader) -> Result<Frame, CodecError> {
    let lane = r.u8()?;
    let offset = r.u64()?;
    if usize::from(lane) >= LANES {
        return Err(CodecError::Invalid("lane"));
    }
    let bytes = take_rest(r)?;
    if offset.checked_add(bytes.len() as u64).is_none() {
        return Err(CodecError::Invalid("lane offset"));
    }
    Ok(Frame::Data { lane, offset, bytes })
}

/// Takes the rest of the input without copying.
fn take_rest(r: &mut Reader) -> Result<Bytes, CodecError> {
    r.take(r.remaining())
}
