//! The manifest: a small file that names the owner of a journal and its newest segment.
//!
//! A running node creates and removes segments, so `cp -r` can miss the newest ones and still produce a
//! consistent prefix of the journal. The manifest keeps its name, so every copy includes it, and it reveals
//! that segments are missing. It is also the only file that is safe to read without holding the lock.
//!
//! The file contains the segment number (8 bytes, little endian) followed by that segment's header.
//!
//! The manifest is only a lower bound. It is written after the segment is durable and is never fsynced, and
//! builds before 0.1.0 did not update it. A missing, stale or torn manifest must never prevent a start.

use super::format::{self, Header};
use bytes::{Buf, Bytes};
use devts_rt::Disk;

pub(super) const MANIFEST: &str = "devts.manifest";

pub(super) struct Manifest {
    /// The journal has reached at least this segment.
    pub(super) segment: u64,
    pub(super) header: Header,
}

impl Manifest {
    /// Reads the manifest. Returns `None` if it is missing or invalid.
    pub(super) fn read(disk: &dyn Disk) -> Option<Manifest> {
        let mut file = Bytes::from(disk.read(MANIFEST).ok()?);
        let segment = file.try_get_u64_le().ok()?;
        // The header's checksum also covers the segment number.
        let header = format::read(MANIFEST, segment, file).ok()?.header;
        Some(Manifest { segment, header })
    }

    /// Records a segment that is already durable. Errors are ignored, because the previous manifest remains a
    /// valid lower bound.
    pub(super) fn write(disk: &dyn Disk, segment: u64, header: &Header) {
        // Omitting the optional `before` field keeps the file length constant, so an update needs no free
        // space.
        let header = Header { before: None, ..header.clone() };
        let content = [&segment.to_le_bytes()[..], &header.encode(segment)].concat();
        _ = disk.open(MANIFEST).and_then(|file| {
            file.write_at(0, &content)?;
            file.set_len(content.len() as u64)
        });
    }
}
