//! The ranges of indexes that restores and recoveries have cut out of a store's history.
//!
//! A restored store continues at an index above all earlier ones. So a reader that has seen an index between
//! the end of the backup and that start has seen a command which no longer exists.
//!
//! The gaps are one entry among the leases of the map, so every release carries them in its snapshots and
//! backups. Its value is format 1: [`HEADER`], and the bounds of each gap in postcard.

use super::map::{Map, Precondition, Write};
use std::ops::Range;

const KEY: &str = "\0lease/\0gaps";
/// Read as a grant, the bytes 0xff are an overlong varint, which keeps the entry from being listed as a
/// lease. The last byte is the number of the format.
const HEADER: &[u8] = b"gap-list\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
/// Beyond this number, the two oldest gaps become one, which also covers the history between them.
const MAX_GAPS: usize = 1000;

/// Returns the gaps, oldest first. Every barrier calls this, so it does not allocate.
pub(crate) fn of(map: &Map) -> impl Iterator<Item = Range<u64>> + Clone {
    map.get(KEY).and_then(|entry| decode(&entry.value)).into_iter().flatten()
}

/// Records that the store continues at the end of `gap`.
pub(super) fn add(map: &mut Map, gap: Range<u64>) {
    let version = gap.end;
    let mut gaps = Vec::from_iter(of(map));
    gaps.push(gap);
    if gaps.len() > MAX_GAPS {
        let oldest = gaps.remove(0);
        gaps[0].start = oldest.start;
    }
    let mut value = HEADER.to_vec();
    postcard::to_extend(&gaps, &mut value).expect("the list has a known length");
    map.apply(
        &Write { key: KEY.into(), value: Some(value.into()), precondition: Precondition::Always },
        version,
    );
}

fn decode(value: &[u8]) -> Option<impl Iterator<Item = Range<u64>> + Clone> {
    let (_len, mut rest) = postcard::take_from_bytes::<usize>(value.strip_prefix(HEADER)?).ok()?;
    Some(std::iter::from_fn(move || {
        let gap;
        (gap, rest) = postcard::take_from_bytes(rest).ok()?;
        Some(gap)
    }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn gaps_format_1_is_stable() {
        let value = b"gap-list\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x02\x05\x09\x0c\x80\x01";
        assert_eq!(super::decode(value).map(Vec::from_iter), Some(vec![5..9, 12..128]));
    }
}
