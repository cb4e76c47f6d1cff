//! [`Lineage`]: from which initial states a state descends.
//!
//! A state that starts empty skips the events before its join, and its event set counts as containing them.
//! Changes that no event has made appear in no event set at all. So the events alone cannot tell whether a
//! snapshot includes a state that has started at another time. Each empty start therefore founds a lineage.
//! A restore adopts the lineages of the snapshot, and a merge forms the union.
//!
//! An event set lists its lineages as [markers](super::is_marker). A set without such a marker has the
//! [unmarked](Lineage::UNMARKED) lineage, which all states of 0.1.6 and earlier share.

use super::{EventSet, marker};
use devts_proto::Life;

/// The node id of a lineage's marker consists of this prefix and of the lineage's tag.
const PREFIX: u64 = u64::from_be_bytes(*b"\xffline\0\0\0");
const TAG_MASK: u64 = 0xff_ffff;
/// The node id of the marker for [`EventSet::may_have_changes_without_events`].
const CHANGED: u64 = u64::from_be_bytes(*b"\xffchanged");
/// The node id of a marker for [`EventSet::initial_checksums`] consists of this prefix and of the checksum.
const INITIAL: u64 = u64::from_be_bytes(*b"\xffini\0\0\0\0");
const CHECKSUM_MASK: u64 = 0xffff_ffff;

/// Identifies one empty start. An older lineage is less than a younger one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lineage {
    /// The boot number of the founding process, which is a wall-clock time.
    pub(crate) founded: u64,
    /// A hash of the founder's node id, for founders that have started at the same time.
    pub(crate) tag: u64,
}

impl Lineage {
    pub(crate) const UNMARKED: Lineage = Lineage { founded: 0, tag: 0 };

    pub(crate) fn founded_by(founder: Life) -> Lineage {
        let hash = crc32c::crc32c(&founder.node.get().to_le_bytes());
        Lineage { founded: founder.boot, tag: u64::from(hash) & TAG_MASK }
    }

    fn from_marker(origin: Life) -> Option<Lineage> {
        let id = origin.node.get();
        (id & !TAG_MASK == PREFIX).then_some(Lineage { founded: origin.boot, tag: id & TAG_MASK })
    }
}

/// Returns whether `origin` is a marker that names a lineage, or describes what its state contains.
pub(crate) fn describes_lineage(origin: Life) -> bool {
    let id = origin.node.get();
    Lineage::from_marker(origin).is_some() || id == CHANGED || id & !CHECKSUM_MASK == INITIAL
}

impl EventSet {
    /// Returns the lineages of the state, oldest first. There is always at least one.
    pub(crate) fn lineages(&self) -> Vec<Lineage> {
        let markers = self.listed.range(marker(PREFIX, 0)..=marker(PREFIX | TAG_MASK, u64::MAX));
        let mut lineages: Vec<Lineage> =
            markers.filter_map(|(origin, _)| Lineage::from_marker(*origin)).collect();
        if lineages.is_empty() {
            lineages.push(Lineage::UNMARKED);
        }
        lineages.sort();
        lineages
    }

    /// Adds markers for these lineages. The unmarked lineage needs one only beside another lineage.
    pub(crate) fn add_lineages(&mut self, lineages: &[Lineage]) {
        if lineages.iter().any(|lineage| *lineage != Lineage::UNMARKED) {
            self.listed
                .extend(lineages.iter().map(|lineage| (marker(PREFIX | lineage.tag, lineage.founded), 0)));
        }
    }

    /// Removes the lineages, and all that is known about their states.
    pub(crate) fn clear_lineages(&mut self) {
        self.listed.retain(|origin, _| !describes_lineage(*origin));
    }

    /// Returns the checksums of the states with which the lineages have started, after the `joined` hook.
    /// States that consist of zeros and empty collections are not listed.
    pub(crate) fn initial_checksums(&self) -> Vec<u32> {
        let markers = self.listed.range(marker(INITIAL, 0)..=marker(INITIAL | CHECKSUM_MASK, u64::MAX));
        markers.map(|(origin, _)| origin.node.get() as u32).collect()
    }

    pub(crate) fn note_initial_checksum(&mut self, checksum: u32) {
        self.add_description(INITIAL | u64::from(checksum));
    }

    /// Returns whether the state may have changes that no event has made, which no state of another lineage
    /// can contain.
    pub(crate) fn may_have_changes_without_events(&self) -> bool {
        self.listed.range(marker(CHANGED, 0)..=marker(CHANGED, u64::MAX)).next().is_some()
    }

    pub(crate) fn note_change_without_event(&mut self) {
        self.add_description(CHANGED);
    }

    fn add_description(&mut self, node: u64) {
        let oldest = self.lineages()[0];
        // No lineage is older than the unmarked one, so it is given up only while its state is empty.
        if oldest != Lineage::UNMARKED {
            self.listed.insert(marker(node, oldest.founded), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{EventSet, Life, Lineage, marker};

    fn founded_by(node: u64, boot: u64) -> EventSet {
        let mut set = EventSet::default();
        set.add_lineages(&[Lineage::founded_by(marker(node, boot))]);
        set
    }

    /// All future releases must be able to read these origins.
    #[test]
    fn markers_are_stable() {
        let sample: [(Life, u64); 4] = [
            (marker(0xff63_6861_6e67_6564, 1_800_000_000_000_000), 0),
            (marker(0xff69_6e69_89ab_cdef, 1_800_000_000_000_000), 0),
            (marker(0xff6c_696e_6500_0000, 0), 0),
            (marker(0xff6c_696e_6512_3456, 1_800_000_000_000_000), 0),
        ];
        let lineage = Lineage { founded: 1_800_000_000_000_000, tag: 0x12_3456 };
        let mut written = EventSet::default();
        written.add_lineages(&[lineage]);
        written.note_change_without_event();
        written.note_initial_checksum(0x89ab_cdef);
        written.merge(EventSet::default());
        assert_eq!(written.listed, sample.into());
        assert_eq!(written.lineages(), [Lineage::UNMARKED, lineage]);
        assert!(written.may_have_changes_without_events());
        assert_eq!(written.initial_checksums(), [0x89ab_cdef]);
        assert_eq!(written.origins().count(), 0);
    }

    #[test]
    fn states_of_earlier_releases_stay_unmarked_among_themselves() {
        let mut set = EventSet::default();
        set.merge(EventSet::default());
        set.note_change_without_event();
        assert_eq!(set, EventSet::default());
    }

    #[test]
    fn merge_unites_the_lineages_and_restore_replaces_them() {
        let mut set = founded_by(1, 20);
        set.note_change_without_event();
        set.merge(founded_by(2, 20));
        assert_eq!(set.lineages().len(), 2);
        set.replace(founded_by(3, 10));
        assert_eq!(set, founded_by(3, 10));
        set.replace(EventSet::default());
        assert_eq!(set.lineages(), [Lineage::UNMARKED]);
    }

    /// A replica of 0.1.6 takes a marker for a departed process.
    #[test]
    fn lineage_is_never_forgotten() {
        let mut set = founded_by(1, 20);
        let origin = *set.listed.keys().next().unwrap();
        set.forget(origin, 0);
        assert_eq!(set, founded_by(1, 20));
    }
}
