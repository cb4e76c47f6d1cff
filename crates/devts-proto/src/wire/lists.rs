//! Encodes frames that carry lists, splitting long lists across frames. An empty list is still sent, since
//! the receiver may be waiting for it.

use super::encode::put_frame;
use super::frame::Tag;
use super::parts::{POSITION, put_claim, put_entry, put_positions, put_report, put_u64s};
use crate::checksum::Checksum;
use crate::claim::{Claim, Report, TypeEntry};
use crate::codec::{put_life, put_varint};
use crate::config::{MAX_CLAIMS, MAX_FRAME, MAX_REPORTS};
use crate::id::{Life, NodeId};
use alloc::vec::Vec;

/// The space available for list items in one frame.
const LIST_CAPACITY: usize = MAX_FRAME - 64;
/// Maximum number of positions per `Have` frame.
const MAX_HAVE: usize = LIST_CAPACITY / POSITION;
/// Maximum number of positions per `Welcome` frame. The positions may take three quarters of the frame.
const MAX_BASELINE: usize = LIST_CAPACITY / 4 * 3 / POSITION;
/// Maximum number of donors per `Welcome` frame. The donors may take the remaining quarter of the frame.
const MAX_DONORS: usize = LIST_CAPACITY / 4 / 8;

/// Appends `Have` frames with all of `positions`.
pub fn encode_have<I>(checksum: Checksum, out: &mut Vec<u8>, positions: I)
where
    I: IntoIterator<Item = (Life, u64)>,
    I::IntoIter: ExactSizeIterator,
{
    encode_positions(checksum, out, Tag::Have, positions.into_iter());
}

/// Appends frames of this type with all of `positions`.
pub(super) fn encode_positions(
    checksum: Checksum,
    out: &mut Vec<u8>,
    tag: impl Into<u8> + Copy,
    mut positions: impl ExactSizeIterator<Item = (Life, u64)>,
) {
    loop {
        put_frame(checksum, out, tag, |out| put_positions(out, &mut positions, MAX_HAVE));
        if positions.len() == 0 {
            return;
        }
    }
}

/// Appends `Welcome` frames with all of `baseline` and `donors`, and flags the final frame.
pub fn encode_welcome<I>(checksum: Checksum, out: &mut Vec<u8>, baseline: I, donors: &[NodeId])
where
    I: IntoIterator<Item = (Life, u64)>,
    I::IntoIter: ExactSizeIterator,
{
    put_welcome(checksum, out, baseline.into_iter(), donors, true);
}

pub(super) fn put_welcome(
    checksum: Checksum,
    out: &mut Vec<u8>,
    mut baseline: impl ExactSizeIterator<Item = (Life, u64)>,
    mut donors: &[NodeId],
    last: bool,
) {
    loop {
        let (now, later) = donors.split_at(donors.len().min(MAX_DONORS));
        let ends = baseline.len() <= MAX_BASELINE && later.is_empty();
        put_frame(checksum, out, Tag::Welcome, |out| {
            out.push(u8::from(ends && last));
            put_positions(out, &mut baseline, MAX_BASELINE);
            put_varint(out, now.len() as u64);
            now.iter().for_each(|donor| put_u64s(out, &[donor.get()]));
        });
        if ends {
            return;
        }
        donors = later;
    }
}

/// Appends frames of this type with all of `claims`, at most [`MAX_CLAIMS`] in each.
pub(super) fn encode_claims<'a>(
    checksum: Checksum,
    out: &mut Vec<u8>,
    tag: Tag,
    claims: impl IntoIterator<Item = &'a Claim>,
) {
    split(claims, MAX_CLAIMS, put_claim, |count, claims| {
        put_frame(checksum, out, tag, |out| {
            put_varint(out, count as u64);
            out.extend_from_slice(claims);
        });
    });
}

/// Appends `Reports` frames with all of `reports`. Each holds at most [`MAX_REPORTS`], which always fit.
pub(super) fn encode_reports(checksum: Checksum, out: &mut Vec<u8>, mut reports: &[Report]) {
    loop {
        let (now, later) = reports.split_at(reports.len().min(MAX_REPORTS));
        put_frame(checksum, out, Tag::Reports, |out| {
            put_varint(out, now.len() as u64);
            let before = core::iter::once(None).chain(now.iter().map(Some));
            before.zip(now).for_each(|(before, report)| put_report(out, before, report));
        });
        if later.is_empty() {
            return;
        }
        reports = later;
    }
}

/// Appends `Types` frames with all of `entries`, the first of which has the index `first`.
pub fn encode_types(checksum: Checksum, out: &mut Vec<u8>, origin: Life, first: u16, entries: &[TypeEntry]) {
    debug_assert!(usize::from(first) + entries.len() <= 1 << 16, "type index exceeds 16 bits");
    let mut next = usize::from(first);
    split(entries, usize::MAX, put_entry, |count, entries| {
        put_frame(checksum, out, Tag::Types, |out| {
            put_life(out, origin);
            out.extend_from_slice(&(next as u16).to_le_bytes());
            put_varint(out, count as u64);
            out.extend_from_slice(entries);
        });
        next += count;
    });
}

/// Encodes items in groups of at most `max` that fit into a frame, and calls `write` with each group's count
/// and bytes.
fn split<T>(
    items: impl IntoIterator<Item = T>,
    max: usize,
    put: impl Fn(&mut Vec<u8>, T),
    mut write: impl FnMut(usize, &[u8]),
) {
    let mut gathered = Vec::with_capacity(256);
    let mut count = 0;
    for item in items {
        let before = gathered.len();
        put(&mut gathered, item);
        if count == max || gathered.len() > LIST_CAPACITY {
            write(count, &gathered[..before]);
            gathered.drain(..before);
            count = 0;
        }
        count += 1;
    }
    write(count, &gathered);
}
