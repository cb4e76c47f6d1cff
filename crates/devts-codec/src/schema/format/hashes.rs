//! Computes and compares the legacy hashes of a schema.

use crate::encode::{Codec, has_field_names};
use crate::schema::hash::fnv1a;
use crate::schema::tree::Tree;

/// The legacy hashes of a schema, as far as they are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::schema) struct LegacyHashes {
    pub(super) source: Source,
    pub(super) cut: Option<u64>,
    /// The `first` and `detail` hashes. Their texts contain type names, so there are two pairs: as the
    /// current compiler prints the names, and as compilers before 2025 did.
    pub(super) marked: [[u64; 2]; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The fingerprint's main hash is known to be a current one.
    Current,
    /// A type table without a codec 253 entry.
    Table,
    /// A lock file line without schema text. It does not say which kind of hash it holds.
    Lock,
}

/// Returns whether a legacy hash shows that two schemas are the same. `their_hash` is the main hash of the
/// other schema, and `has_field_names` describes our codec.
pub(in crate::schema) fn is_same(
    ours: LegacyHashes,
    other: LegacyHashes,
    their_hash: u64,
    has_field_names: bool,
) -> bool {
    let LegacyHashes { source, cut, marked } = ours;
    let has_cut = cut == Some(their_hash);
    let [first, detail] = other.marked[0];
    // A schema without a separate `detail` hash repeats its `first` hash instead, and is then compared by
    // `first` alone.
    let agrees = |pair: &[u64; 2]| pair[0] == first && (pair.contains(&detail) || pair[1] == first);
    match (source, other.source) {
        (Source::Current, Source::Current) => has_field_names && has_cut, // see `LegacyHashes::of_event`
        (_, Source::Lock) => has_cut || marked.as_flattened().contains(&their_hash),
        _ if cut.is_some() && other.cut.is_some() => cut == other.cut,
        _ => marked.iter().any(agrees),
    }
}

/// Returns the `first`, `detail` and `cut` texts of a type, given its ordinary and its detailed trace.
pub(in crate::schema) fn texts(first: &Tree, detailed: &Tree, codec: Codec) -> [String; 3] {
    let newest = if has_field_names(codec) { first } else { detailed };
    [first.marked_text(), newest.marked_text(), newest.text()]
}

impl LegacyHashes {
    /// Computes the legacy hashes of an event.
    ///
    /// For a codec with field names, builds before 0.1.0 used the `cut` hash where the current hash is now.
    /// If `text` does not end with `+`, that hash equals the current one, so the hash of the text with `+` is
    /// stored instead. The schema then still matches after a field has changed to a type that accepts more
    /// values, such as from a UUID to a string.
    pub(in crate::schema) fn of_event(
        [first, detail, mut cut]: [String; 3],
        text: &str,
        codec: Codec,
    ) -> LegacyHashes {
        if has_field_names(codec) && !text.ends_with('+') {
            cut.push('+');
        }
        let unborrowed = [&first, &detail].map(|text| text.replace("<'_>", "").replace("'_, ", ""));
        let marked = [[first, detail], unborrowed].map(|texts| texts.map(|text| fnv1a(text.as_bytes())));
        LegacyHashes { source: Source::Current, cut: Some(fnv1a(cut.as_bytes())), marked }
    }

    /// Computes the legacy hashes of a state. Lock files only ever held its `cut` hash.
    pub(in crate::schema) fn of_state(detailed: &Tree) -> LegacyHashes {
        let cut = fnv1a(detailed.text().as_bytes());
        LegacyHashes { source: Source::Current, cut: Some(cut), marked: [[cut; 2]; 2] }
    }

    /// Creates the legacy hashes for a line of a lock file. `has_text` says whether the line includes the
    /// text that was hashed, which only lines written since 0.1.0 do.
    pub(in crate::schema) fn from_lock_file(hash: u64, has_text: bool) -> LegacyHashes {
        LegacyHashes {
            source: if has_text { Source::Current } else { Source::Lock },
            cut: None,
            marked: [[hash; 2]; 2],
        }
    }
}
