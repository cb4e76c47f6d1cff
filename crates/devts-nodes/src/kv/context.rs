//! The causal context of a write: the earlier writes of its key that its writer had seen.
//!
//! It only serves to report lost writes, and has no influence on which write wins. Its encoding also carries
//! the entry's TTL (see `format::ttl`).

use super::version::Version;
use crate::format::ttl;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::time::Duration;

/// The number of writers that a [`CausalContext`] tracks per key. With more writers, an intentional overwrite
/// may be reported as a lost write, but a lost write is never missed.
const MAX_WRITERS: usize = 8;

/// The writes of one key that a node has seen: a version vector, bounded to the eight most recent writers.
///
/// It is used to detect concurrent writes. A single timestamp would not be enough: if A and B write
/// concurrently and C overwrites B, B's timestamp does not show whether C had also seen A's write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Saw", from = "Vec<Version>")]
pub struct CausalContext(Versions);

/// A key with one writer and a TTL needs two versions, which therefore do not allocate.
type Versions = SmallVec<Version, 2>;

impl CausalContext {
    /// Returns whether the write with this version has been seen.
    pub fn covers(&self, version: Version) -> bool {
        self.0.iter().any(|seen| seen.has_same_writer(version) && seen.stamp >= version.stamp)
    }

    /// Records a write as seen.
    pub fn add(&mut self, version: Version) {
        if self.covers(version) {
            return;
        }
        self.0.retain(|seen| !seen.has_same_writer(version));
        let newer = self.0.partition_point(|seen| *seen > version);
        self.0.insert(newer, version);
        self.0.truncate(MAX_WRITERS);
    }

    /// Adds all writes of another context.
    pub fn merge(&mut self, other: &CausalContext) {
        other.writes().for_each(|version| self.add(version));
    }

    /// Returns the versions of the writes, newest first.
    pub(super) fn writes(&self) -> impl Iterator<Item = Version> {
        self.0.iter().copied().filter(|version| !ttl::is_marker(*version))
    }

    /// Stores the TTL of the entry that has this context and `version`. An entry has no field for it.
    pub(super) fn set_ttl(&mut self, version: Version, ttl: Duration) {
        self.add(ttl::encode(version, ttl));
    }

    /// Returns what [`CausalContext::set_ttl`] has stored.
    pub(super) fn ttl(&self, version: Version) -> Option<Duration> {
        ttl::decode(version, &self.0)
    }
}

/// Sorts and truncates the list, since it may have come from a peer.
impl From<Vec<Version>> for CausalContext {
    fn from(versions: Vec<Version>) -> CausalContext {
        let mut context = CausalContext::default();
        versions.into_iter().for_each(|version| context.add(version));
        context
    }
}
