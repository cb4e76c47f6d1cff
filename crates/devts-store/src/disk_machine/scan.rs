//! `Scan`: hashes the records that a disk machine yields for a comparison.
//!
//! The digest is the wrapping sum of the SipHash-1-3 of each record, with the key 0. Nodes of different
//! releases compare it, so it must never change.

use super::erased::describe;
use super::snapshot::Snapshot;
use crate::machine::digest::Digest;
use crate::machine::format::guard;
use crate::machine::samples::Sample;
use siphasher::sip::SipHasher13;

/// The size of the records that one step reads.
const STEP_BYTES: usize = 4 << 20;
/// The size that is charged per record in addition to its length.
const OVERHEAD: usize = 64;

pub(super) fn add_to_digest(digest: u64, record: &[u8]) -> u64 {
    digest.wrapping_add(SipHasher13::new().hash(record))
}

/// A pinned state. Reading and dropping it both run the user's code, and may block.
pub(crate) struct Scan {
    tag: u32,
    records: Snapshot,
    sum: u64,
}

pub(crate) enum Step {
    Unfinished(Scan),
    Finished(Sample),
}

impl Scan {
    pub(crate) fn new((tag, records): (u32, Snapshot)) -> Scan {
        Scan { tag, records, sum: 0 }
    }

    /// Reads the next records. Releases the state after the last one, and after an error.
    pub(crate) fn step(mut self) -> Result<Step, String> {
        guard(move || {
            let mut bytes = 0;
            while bytes < STEP_BYTES {
                let Some(record) = self.records.next().transpose().map_err(|error| describe(&error))? else {
                    let digest = Digest { content: self.sum, order: self.sum };
                    return Ok(Step::Finished(Sample {
                        digest,
                        map_order: None,
                        is_served: true,
                        tag: self.tag,
                    }));
                };
                self.sum = add_to_digest(self.sum, &record);
                bytes += record.len() + OVERHEAD;
            }
            Ok(Step::Unfinished(self))
        })
    }

    /// Reads all records at once.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn finish(self) -> Result<Sample, String> {
        let mut step = Step::Unfinished(self);
        loop {
            match step {
                Step::Unfinished(scan) => step = scan.step()?,
                Step::Finished(sample) => return Ok(sample),
            }
        }
    }
}
