//! Recognizes the schema fingerprints of older releases.
//!
//! Journals of format 1 and committed lock files contain them. This module is needed for as long as those are
//! supported, and the texts that it hashes must never change.
//!
//! A schema is derived by deserializing sample values. Older releases offered fewer samples, and so produced
//! and hashed different texts for types that validate their input. Most types accept the first samples and
//! are unaffected. The table shows the texts for `{id:Id,by:Map<Key,u8>}`, newest first. Like a UUID, `Id`
//! accepts only a later sample. `Key` accepts none.
//!
//! | hash | text | entry in a type table |
//! |---|---|---|
//! | current | `{id:str,by:[str=u8]}` | codec 253, before the type, unless it equals `first` |
//! | `cut` | `{id:str,by:[str]}` | codec 254, instead of 253, in old tables only |
//! | `detail` | `{id:str,by:[!Key:str]}` | codec 255, unless it equals `first` |
//! | `first` | `{id:!Id:str,by:_}` | the entry of the type itself |
//!
//! Two schemas are compared by the newest hash that both have. Accepting a match of any two hashes would be
//! wrong: the `cut` hash of a map equals the current hash of a `Vec<String>`.
//!
//! Nodes still write `detail` and `first`, although two current nodes never compare them. They are needed at
//! startup, when the type table of the previous process is compared with older tables in the journal.

use super::layout::Layout;
use super::tree::Tree;
use super::{Fingerprint, fnv1a};
use crate::Codec;
use devts_proto::claim::TypeEntry;

/// Pseudo codec ids. A type table entry with one of these ids describes no type. It carries an additional
/// hash for the type that follows it.
const CURRENT: u8 = 253;
const CUT: u8 = 254;
const DETAIL: u8 = 255;

/// The legacy hashes of a schema, as far as they are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LegacyHashes {
    source: Source,
    cut: Option<u64>,
    /// The `first` and `detail` hashes. Their texts contain type names, so there are two pairs: as the
    /// current compiler prints the names, and as compilers before 2025 did.
    marked: [[u64; 2]; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The fingerprint's main hash is known to be a current one.
    Current,
    /// A type table without a codec 253 entry.
    Table,
    /// A lock file line without schema text. It does not say which kind of hash it holds.
    Lock,
}

/// Returns whether a legacy hash shows that two schemas are the same.
pub(super) fn is_same(ours: &Fingerprint, theirs: &Fingerprint) -> bool {
    let (LegacyHashes { source, cut, marked }, other) = (ours.legacy, theirs.legacy);
    let has_cut = cut == Some(theirs.hash);
    let [first, detail] = other.marked[0];
    // A schema without a separate `detail` hash repeats its `first` hash instead, and is then compared by
    // `first` alone.
    let agrees = |of: &[u64; 2]| of[0] == first && (of.contains(&detail) || of[1] == first);
    match (source, other.source) {
        (Source::Current, Source::Current) => ours.names_fields() && has_cut, // see `LegacyHashes::of_event`
        (_, Source::Lock) => has_cut || marked.as_flattened().contains(&theirs.hash),
        _ if cut.is_some() && other.cut.is_some() => cut == other.cut,
        _ => marked.iter().any(agrees),
    }
}

/// Returns the `first`, `detail` and `cut` texts of a type, given its ordinary and its detailed trace.
pub(super) fn texts(first: &Tree, detailed: &Tree, codec: Codec) -> [String; 3] {
    let newest = if codec.names_fields() { first } else { detailed };
    [first.marked_text(), newest.marked_text(), newest.text()]
}

impl LegacyHashes {
    /// Computes the legacy hashes of an event.
    ///
    /// For a codec with field names, older releases used the `cut` hash where the current hash is now. If
    /// `text` does not end with `+`, that hash equals the current one, so the hash of the text with `+` is
    /// stored instead. The schema then still matches after a field has changed to a type that accepts more
    /// values, such as from a UUID to a string.
    pub(super) fn of_event([first, detail, mut cut]: [String; 3], text: &str, codec: Codec) -> LegacyHashes {
        if codec.names_fields() && !text.ends_with('+') {
            cut.push('+');
        }
        let unborrowed = [&first, &detail].map(|text| text.replace("<'_>", "").replace("'_, ", ""));
        let marked = [[first, detail], unborrowed].map(|texts| texts.map(|text| fnv1a(text.as_bytes())));
        LegacyHashes { source: Source::Current, cut: Some(fnv1a(cut.as_bytes())), marked }
    }

    /// Computes the legacy hashes of a state. Lock files only ever held its `cut` hash.
    pub(super) fn of_state(detailed: &Tree) -> LegacyHashes {
        let cut = fnv1a(detailed.text().as_bytes());
        LegacyHashes { source: Source::Current, cut: Some(cut), marked: [[cut; 2]; 2] }
    }

    /// Creates the legacy hashes for a line of a lock file. `has_text` says whether the line includes the
    /// text that was hashed, which only lines written by current releases do.
    pub(super) fn of_line(hash: u64, has_text: bool) -> LegacyHashes {
        LegacyHashes {
            source: if has_text { Source::Current } else { Source::Lock },
            cut: None,
            marked: [[hash; 2]; 2],
        }
    }
}

/// Returns the type table entries for a schema. The last entry is the type itself.
pub(crate) fn entries(name: &str, version: u16, of: &Fingerprint) -> Vec<TypeEntry> {
    let [first, detail] = of.legacy.marked[0];
    let entry = |version, (schema, codec)| TypeEntry { name: name.into(), version, shape: schema, codec };
    let others = [(of.hash, CURRENT), (detail, DETAIL)].into_iter().filter(|(hash, _)| *hash != first);
    others.map(|other| entry(u16::MAX, other)).chain([entry(version, (first, of.codec))]).collect()
}

/// Reads a type table, collecting the extra hashes that precede each type.
#[derive(Default)]
pub(crate) struct TableReader {
    current: Option<u64>,
    cut: Option<u64>,
    detail: Option<u64>,
}

impl TableReader {
    /// Processes the next entry. Returns its fingerprint, or `None` if the entry only carries a hash for the
    /// next type.
    pub(crate) fn next(&mut self, entry: &TypeEntry) -> Option<Fingerprint> {
        match entry.codec {
            CURRENT => self.current = Some(entry.shape),
            CUT => self.cut = Some(entry.shape),
            DETAIL => self.detail = Some(entry.shape),
            _ => return Some(std::mem::take(self).of_type(entry)),
        }
        None
    }

    fn of_type(self, entry: &TypeEntry) -> Fingerprint {
        let TableReader { current, cut, detail } = self;
        let source = if current.is_some() { Source::Current } else { Source::Table };
        let legacy = LegacyHashes { source, cut, marked: [[entry.shape, detail.unwrap_or(entry.shape)]; 2] };
        // Old tables with the same `first` but different `detail` hashes must not end up with the same hash.
        let hash = current.unwrap_or(entry.shape ^ detail.unwrap_or(0));
        Fingerprint { codec: entry.codec, hash, legacy }
    }
}

// ---- State schemas ----

/// Combines the two schema texts of a state type that has aliases into `!<T#>:U`. `T` is the current text,
/// which records aliases, and `U` is the legacy text, which treats them as separate variants. Older releases
/// parse the result as just `U`.
pub(super) fn with_aliases(by_name: &str, earlier: &str) -> String {
    format!("!<{by_name}#>:{earlier}")
}

/// Splits a state schema into the text with aliases and the text that older releases use.
pub(super) fn state_texts(schema: &str) -> (&str, &str) {
    schema.strip_prefix("!<").and_then(|rest| rest.split_once("#>:")).unwrap_or((schema, schema))
}

/// Parses the schema that a state was written with and the schema that it is restored with, choosing the
/// variant of each text that makes them comparable.
///
/// A state written by an older release may match only the legacy text, which does not record aliases. Such a
/// state is recognized by its `!` marks, because older releases failed to trace most enums with aliases.
pub(super) fn comparable(written: &str, taken: &str) -> (Layout, Layout) {
    let ((written, written_legacy), (taken, earlier)) = (state_texts(written), state_texts(taken));
    let agree = |(written, taken): &(Layout, Layout)| written.misread_as(taken).is_none();
    let marks = |schema: &str| schema.matches('!').count();
    let by_name = (Layout::of(written), Layout::of(taken));
    if written != written_legacy || marks(written) < marks(earlier) || agree(&by_name) {
        return by_name;
    }
    Some((Layout::of(written), Layout::of(earlier))).filter(agree).unwrap_or(by_name)
}

#[cfg(test)]
mod tests;
