//! [`Generation`]: which restores of backups a state has gone through.
//!
//! A restore changes a state without an event, so the events alone cannot tell the states before and after
//! it apart. An event set therefore lists each restore as a [marker](super::is_marker), whose boot number
//! is the number of the restore.

use super::{EventSet, marker};
use devts_proto::Life;
use serde::{Deserialize, Serialize};

const REPLACED: u64 = u64::from_be_bytes(*b"\xffreplace");
const MERGED: u64 = u64::from_be_bytes(*b"\xff\xffmerged");

/// The numbers of the last restores, or 0 if there was none. A later restore gives a greater generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// The last restore that has discarded the previous state.
    pub(crate) replaced: u64,
    /// The last restore that has added to the previous state.
    pub(crate) merged: u64,
}

impl Generation {
    /// Returns whether `origin` stands for a restore, and not for a process.
    pub(super) fn is_marker(origin: Life) -> bool {
        matches!(origin.node.get(), REPLACED | MERGED)
    }

    pub(crate) fn markers(self) -> [Life; 2] {
        [marker(REPLACED, self.replaced), marker(MERGED, self.merged)]
    }
}

impl EventSet {
    pub(crate) fn generation(&self) -> Generation {
        let last = |node| {
            let mut restores = self.listed.range(marker(node, 0)..=marker(node, u64::MAX));
            restores.next_back().map_or(0, |(origin, _)| origin.boot)
        };
        let replaced = last(REPLACED);
        // A replica keeps the marker of a merge whose data a later restore has discarded.
        Generation { replaced, merged: Some(last(MERGED)).filter(|merged| *merged > replaced).unwrap_or(0) }
    }

    /// Returns the generation to adopt after merging `donor`, if this state has data that the donor is
    /// missing. With equal generations, the donor would never fetch the merged state.
    pub(crate) fn generation_after_merge(&self, donor: &EventSet) -> Option<Generation> {
        let ours = self.generation();
        let theirs = donor.generation();
        let has_other_backup = ours.merged > 0 && !donor.listed.contains_key(&marker(MERGED, ours.merged));
        let is_hidden = theirs > ours && (has_other_backup || theirs.replaced > ours.replaced);
        let last = theirs.replaced.max(theirs.merged).max(ours.merged);
        // The step depends on the backup, so that replicas with different ones rarely reach one generation.
        let step = 1 + ours.merged % (1 << 16);
        is_hidden.then_some(Generation { merged: last.saturating_add(step), ..theirs })
    }

    pub(crate) fn raise_generation(&mut self, generation: Generation) {
        self.listed.extend(generation.markers().map(|origin| (origin, 0)));
    }
}
