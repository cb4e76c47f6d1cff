//! The on-disk file format, version 1. A file consists of a magic string, a header and a sequence of frames.
//!
//! | part | bytes |
//! |---|---|
//! | magic | `devts 1\n` |
//! | header | a frame: node id (8), disk id (8), cluster name (1 + n), kind (1 + n), optional length of the previous segment (8) |
//! | frame | payload length (4), checksum of the length (4), checksum of the payload (4), payload |
//!
//! The length of the previous segment is absent in the first segment, and in the segments that builds before
//! 0.1.0 have written.
//!
//! The last segment may end with zeros, which are preallocated space.
//!
//! Integers are little endian. Checksums are CRC-32C, seeded with the file number and the frame's offset, so
//! a misplaced frame fails validation.

use super::{Belongs, DataError};
use bytes::{Buf, BufMut, Bytes};
use devts_proto::NodeId;
use devts_rt::File;
use std::ops::Range;

const FORMAT: u32 = 1;
const MAGIC: &[u8] = b"devts 1\n";
/// The smallest unit that a disk writes.
const SECTOR: usize = 512;
/// The step by which a segment grows. Its first step is not preallocated, so that small journals stay small.
pub(super) const STEP: u64 = 256 << 10;
/// The size of a frame header.
pub(super) const FRAME: usize = 12;
/// The maximum payload size.
pub(super) const MAX_PAYLOAD: usize = u32::MAX as usize;

/// The expected owner of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The name of the cluster, at most 255 bytes.
    pub cluster: String,
    /// The kind of the node, at most 255 bytes.
    pub kind: String,
    /// The node id. `None` accepts whichever id the directory has.
    pub node: Option<NodeId>,
}

/// The unique identity of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node that owns the directory.
    pub node: NodeId,
    /// A random id, shared only with copies of the directory.
    pub disk: u64,
}

/// The header of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) cluster: String,
    pub(super) kind: String,
    pub(super) identity: Identity,
    /// The length of the previous segment, if known.
    pub(super) before: Option<u64>,
}

impl Header {
    /// Returns the header for a directory with identity `found` that belongs to `owner`.
    pub(super) fn of(owner: &Owner, found: Identity) -> Header {
        let Owner { cluster, kind, node } = owner.clone();
        let identity = Identity { node: node.unwrap_or(found.node), ..found };
        Header { cluster, kind, identity, before: None }
    }

    /// Encodes the magic string and the header frame of file `number`.
    pub(super) fn encode(&self, number: u64) -> Vec<u8> {
        let mut file = [MAGIC, &[0; FRAME]].concat();
        file.put_u64_le(self.identity.node.get());
        file.put_u64_le(self.identity.disk);
        for name in [&self.cluster, &self.kind] {
            file.put_u8(u8::try_from(name.len()).expect("the caller has validated the name length"));
            file.put_slice(name.as_bytes());
        }
        self.before.iter().for_each(|len| file.put_u64_le(*len));
        seal(number, MAGIC.len() as u64, &mut file[MAGIC.len()..]);
        file
    }

    fn decode(mut payload: &[u8]) -> Option<Header> {
        let node = NodeId::new(payload.try_get_u64_le().ok()?)?;
        let disk = payload.try_get_u64_le().ok()?;
        let mut name = || {
            let len = usize::from(payload.try_get_u8().ok()?);
            let text = payload.get(..len).and_then(|text| std::str::from_utf8(text).ok())?.to_string();
            payload.advance(len);
            Some(text)
        };
        let cluster = name()?;
        let kind = name()?;
        let before = payload.try_get_u64_le().ok();
        Some(Header { cluster, kind, identity: Identity { node, disk }, before })
    }
}

/// Fills in the first [`FRAME`] bytes of a frame at `offset` of file `number`.
pub(super) fn seal(number: u64, offset: u64, frame: &mut [u8]) {
    let (header, payload) = frame.split_at_mut(FRAME);
    header.copy_from_slice(
        head(number, offset, payload.len(), checksum(number, offset, payload)).as_flattened(),
    );
}

/// Returns the frame header for a payload with the given length and checksum.
pub(super) fn head(number: u64, offset: u64, len: usize, sum: u32) -> [[u8; 4]; 3] {
    let len = u32::try_from(len).expect("the caller has validated the payload length").to_le_bytes();
    [len, checksum(number, offset, &len).to_le_bytes(), sum.to_le_bytes()]
}

pub(super) fn checksum(number: u64, offset: u64, bytes: &[u8]) -> u32 {
    let place = crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), &offset.to_le_bytes());
    crc32c::crc32c_append(place, bytes)
}

/// Returns the payload range of the frame at `offset` if its length field is intact. The range may extend
/// past the end of the file.
fn payload(number: u64, file: &[u8], offset: usize) -> Option<Range<usize>> {
    let (len, sums) = file.get(offset..offset + FRAME)?.split_first_chunk()?;
    let start = offset + FRAME;
    let is_valid = checksum(number, offset as u64, len).to_le_bytes() == sums[..4];
    is_valid.then(|| start..start + u32::from_le_bytes(*len) as usize)
}

/// Returns the payload range of the frame at `offset` if both checksums match.
fn frame(number: u64, file: &[u8], offset: usize) -> Option<Range<usize>> {
    let payload = payload(number, file, offset)?;
    let sum = checksum(number, offset as u64, file.get(payload.clone())?).to_le_bytes();
    (sum == file[offset + 8..offset + FRAME]).then_some(payload)
}

/// Returns the payloads of the consecutive intact frames from `start` on, and the offset after the last.
pub(super) fn intact_frames(number: u64, file: &Bytes, start: usize) -> (Vec<Bytes>, usize) {
    let (mut frames, mut end) = (Vec::new(), start);
    while let Some(payload) = frame(number, file, end) {
        end = payload.end;
        frames.push(file.slice(payload));
    }
    (frames, end)
}

/// Returns whether the frame at `offset` looks like a torn write: the file is too short, or one of its
/// sectors was never written and reads as zeros. Preallocated sectors after the frame do not count.
///
/// Any other mismatch is corruption and must not be discarded, because the write may have been acknowledged.
fn is_torn(number: u64, file: &[u8], offset: usize) -> bool {
    let end = payload(number, file, offset).map_or(offset + FRAME, |payload| payload.end);
    let is_short = end > file.len();
    let file = &file[..end.next_multiple_of(SECTOR).min(file.len())];
    let (first, others) = file[offset..].split_at((SECTOR - offset % SECTOR).min(file.len() - offset));
    let is_unwritten = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
    is_short || is_unwritten(first) || others.chunks(SECTOR).any(is_unwritten)
}

/// Returns the size of the torn write after the last intact frame, which ends at `end`. Zeros count too,
/// unless the file has the length of a preallocated segment.
pub(super) fn torn_len(file: &[u8], end: usize) -> usize {
    let is_preallocated = (file.len() as u64).is_multiple_of(STEP);
    if is_preallocated { written_len(&file[end..]) } else { file.len() - end }
}

/// Returns the length of `bytes` without the zeros at their end.
fn written_len(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Parses the format version from the magic string, which is `devts <version>\n` in every version.
fn format(file: &[u8]) -> Option<u32> {
    let line = file.strip_prefix(b"devts ")?.split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(line).ok()?.parse().ok()
}

/// The intact part of a file.
pub(super) struct Content {
    pub(super) header: Header,
    pub(super) frames: Vec<Bytes>,
    /// The offset after the last intact frame. A torn write or preallocated zeros may follow.
    pub(super) end: usize,
    /// Whether the file ends exactly at `end`.
    pub(super) complete: bool,
}

/// Parses a file. The header cannot be torn, because a file is renamed into place only after its first fsync.
pub(super) fn read(name: &str, number: u64, file: Bytes) -> Result<Content, DataError> {
    let damaged = |at: usize| DataError::Damaged { file: name.into(), at: at as u64 };
    if let Some(format) = format(&file).filter(|format| *format > FORMAT) {
        return Err(DataError::Newer { format: format.to_string() });
    }
    let first = frame(number, &file, MAGIC.len()).filter(|_| file.starts_with(MAGIC));
    let header = first.and_then(|at| Some((Header::decode(&file[at.clone()])?, at.end)));
    let (header, start) = header.ok_or_else(|| damaged(0))?;
    let (frames, end) = intact_frames(number, &file, start);
    // Each frame is fsynced before the next is written, so only the last frame can be torn. An intact frame
    // after a bad one therefore proves corruption.
    let complete = end == file.len();
    let is_followed = || (end + 1..written_len(&file)).any(|offset| frame(number, &file, offset).is_some());
    if !complete && (!is_torn(number, &file, end) || is_followed()) {
        return Err(damaged(end));
    }
    Ok(Content { header, frames, end, complete })
}

/// Verifies a checkpoint in pieces, and returns its header and the range of its state. Returns `None` after
/// any problem, which [`read`] can then diagnose.
pub(super) fn locate_state(number: u64, file: &dyn File) -> Option<(Header, Range<u64>)> {
    const PIECE: usize = 256 << 10;
    let size = usize::try_from(file.size().ok()?).ok()?;
    let mut buffer = vec![0; size.min(PIECE)];
    file.read_into(0, &mut buffer).ok()?;
    let first = frame(number, &buffer, MAGIC.len()).filter(|_| buffer.starts_with(MAGIC))?;
    let header = Header::decode(&buffer[first.clone()])?;
    let state = payload(number, &buffer, first.end).filter(|state| state.end == size)?;
    let expected = u32::from_le_bytes(*buffer[..state.start].last_chunk()?);
    let mut sum = checksum(number, first.end as u64, &buffer[state.start..]);
    for offset in (PIECE..size).step_by(PIECE) {
        buffer.truncate(size - offset);
        file.read_into(offset as u64, &mut buffer).ok()?;
        sum = crc32c::crc32c_append(sum, &buffer);
    }
    (sum == expected).then_some((header, state.start as u64..size as u64))
}

/// Checks that a header matches the expected owner.
pub(super) fn check(found: &Header, owner: &Owner) -> Result<(), DataError> {
    let other = |what, found: String, own: String| Err(DataError::Other { what, found, own });
    // The kind comes first, because the journal of a store has no cluster name.
    if found.kind != owner.kind {
        return other(Belongs::Kind, format!("{:?}", found.kind), format!("{:?}", owner.kind));
    }
    if found.cluster != owner.cluster {
        return other(Belongs::Cluster, format!("{:?}", found.cluster), format!("{:?}", owner.cluster));
    }
    match owner.node.filter(|node| *node != found.identity.node) {
        Some(node) => other(Belongs::Node, found.identity.node.to_string(), node.to_string()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{STEP, torn_len};

    #[test]
    fn zeros_count_as_a_torn_write_unless_they_are_preallocated() {
        assert_eq!(torn_len(&[0; 300], 100), 200);
        let mut preallocated = vec![0; 2 * STEP as usize];
        assert_eq!(torn_len(&preallocated, 100), 0);
        preallocated[104] = 1;
        assert_eq!(torn_len(&preallocated, 100), 5);
    }
}
