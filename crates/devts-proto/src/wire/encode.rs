//! Writes frame headers and checksums, and encodes the hot-path frames directly from their payload.

use super::frame::{LANES, Tag};
use super::outgoing::{Body, Outgoing};
use super::parts::put_position;
use crate::checksum::Checksum;
use crate::claim::EVENT_HEADER;
use crate::codec::put_life;
use crate::config::MAX_FRAME;
use crate::id::Life;
use alloc::vec::Vec;

/// Initial buffer reservation, enough for most control frames.
const INITIAL_CAPACITY: usize = 128;

/// A frame whose body is being appended to a buffer. Nothing else may be appended until it is finished.
#[derive(Debug)]
#[must_use = "the frame is invalid until `finish` is called"]
pub struct OpenFrame {
    start: usize,
}

impl OpenFrame {
    /// Starts a frame of this type at the end of `out`.
    pub(super) fn begin(out: &mut Vec<u8>, tag: impl Into<u8>) -> OpenFrame {
        let start = out.len();
        out.reserve(INITIAL_CAPACITY);
        out.extend_from_slice(&[0, 0, 0, 0, tag.into()]);
        OpenFrame { start }
    }

    /// Completes the frame at the end of `out` by filling in the length and appending the checksum.
    pub fn finish(self, checksum: Checksum, out: &mut Vec<u8>) {
        // The length excludes its own 4 bytes and includes the 4-byte checksum, so the two cancel out.
        let len = out.len() - self.start;
        debug_assert!(len <= MAX_FRAME, "frame of {len} bytes exceeds MAX_FRAME");
        out[self.start..self.start + 4].copy_from_slice(&(len as u32).to_le_bytes());
        let crc = checksum(0, &out[self.start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    /// Completes the frame with `body`. `sum` computes the checksum from the header and the body.
    fn finish_with_body(self, out: &mut Outgoing, body: Body<'_>, sum: impl FnOnce(&[u8], &[u8]) -> u32) {
        let head = &mut out.buffer()[self.start..];
        let len = head.len() + body.bytes.len();
        debug_assert!(len <= MAX_FRAME, "frame of {len} bytes exceeds MAX_FRAME");
        head[..4].copy_from_slice(&(len as u32).to_le_bytes());
        let crc = sum(head, body.bytes);
        out.append(body);
        out.buffer().extend_from_slice(&crc.to_le_bytes());
    }
}

/// A `Run` frame whose events are being appended. The event count is filled in when the frame is finished.
#[derive(Debug)]
#[must_use = "the run is invalid until `finish` is called"]
pub struct OpenRun {
    frame: OpenFrame,
    count: usize,
}

impl OpenRun {
    /// Completes the frame, which contains `count` events.
    pub fn finish(self, checksum: Checksum, out: &mut Vec<u8>, count: u32) {
        let events = out.len() - self.count - 4;
        debug_assert!(
            count > 0 && events / EVENT_HEADER >= count as usize,
            "{count} events in {events} bytes"
        );
        out[self.count..self.count + 4].copy_from_slice(&count.to_le_bytes());
        self.frame.finish(checksum, out);
    }
}

/// Starts a `Run` frame, which holds a batch of consecutive events, at the end of `out`. Append at most
/// [`crate::config::MAX_RUN`] bytes of whole events, then finish the frame.
pub fn begin_run(out: &mut Vec<u8>, origin: Life, first: u64) -> OpenRun {
    let frame = OpenFrame::begin(out, Tag::Run);
    put_position(out, origin, first);
    let count = out.len();
    out.extend_from_slice(&[0; 4]);
    OpenRun { frame, count }
}

/// Starts a fragment at the end of `out`. Append at most [`crate::config::MAX_RUN`] bytes of the event, then
/// finish it.
pub fn begin_fragment(out: &mut Vec<u8>, origin: Life, seq: u64, total: u32, offset: u32) -> OpenFrame {
    let frame = OpenFrame::begin(out, Tag::Fragment);
    put_life(out, origin);
    out.extend_from_slice(&seq.to_le_bytes());
    out.extend_from_slice(&total.to_le_bytes());
    out.extend_from_slice(&offset.to_le_bytes());
    frame
}

/// Starts a `Data` frame at the end of `out`. Append at most [`crate::config::MAX_RUN`] bytes, then finish
/// it.
pub fn begin_data(out: &mut Vec<u8>, lane: u8, offset: u64) -> OpenFrame {
    debug_assert!(usize::from(lane) < LANES, "there is no lane {lane}");
    let frame = OpenFrame::begin(out, Tag::Data);
    out.push(lane);
    out.extend_from_slice(&offset.to_le_bytes());
    frame
}

/// Appends a `Run` frame with `count` whole events.
pub fn encode_run(
    checksum: Checksum,
    out: &mut Vec<u8>,
    origin: Life,
    first: u64,
    count: u32,
    events: &[u8],
) {
    let run = begin_run(out, origin, first);
    out.extend_from_slice(events);
    run.finish(checksum, out, count);
}

/// Adds a `Run` frame with `count` whole events to a write, sharing their memory if possible.
///
/// `sum` computes the checksum from the frame's header and body, which lets the caller cache the checksum
/// across links.
pub fn put_run(
    out: &mut Outgoing,
    origin: Life,
    first: u64,
    count: u32,
    events: Body<'_>,
    sum: impl FnOnce(&[u8], &[u8]) -> u32,
) {
    let run = begin_run(out.buffer(), origin, first);
    out.buffer()[run.count..].copy_from_slice(&count.to_le_bytes());
    run.frame.finish_with_body(out, events, sum);
}

/// Appends the fragment at `offset` of an event that is `total` bytes long including its header.
pub fn encode_fragment(
    checksum: Checksum,
    out: &mut Vec<u8>,
    origin: Life,
    seq: u64,
    total: u32,
    offset: u32,
    bytes: &[u8],
) {
    let fragment = begin_fragment(out, origin, seq, total, offset);
    out.extend_from_slice(bytes);
    fragment.finish(checksum, out);
}

/// Like [`encode_fragment`], but adds the fragment to a write and shares its memory if possible.
pub fn put_fragment(
    checksum: Checksum,
    out: &mut Outgoing,
    origin: Life,
    seq: u64,
    (total, offset): (u32, u32),
    piece: Body<'_>,
) {
    let fragment = begin_fragment(out.buffer(), origin, seq, total, offset);
    fragment.finish_with_body(out, piece, |head, piece| checksum(checksum(0, head), piece));
}

/// Appends a `Data` frame with the bytes at `offset` of a lane.
pub fn encode_data(checksum: Checksum, out: &mut Vec<u8>, lane: u8, offset: u64, bytes: &[u8]) {
    let data = begin_data(out, lane, offset);
    out.extend_from_slice(bytes);
    data.finish(checksum, out);
}

/// Appends a frame whose body is written by `put`.
pub(super) fn put_frame(
    checksum: Checksum,
    out: &mut Vec<u8>,
    tag: impl Into<u8>,
    put: impl FnOnce(&mut Vec<u8>),
) {
    let frame = OpenFrame::begin(out, tag);
    put(out);
    frame.finish(checksum, out);
}
