//! Recognises the shapes that earlier programs have written. Journals of format 1 and committed locks hold them, so this file stays for as long as
//! those must open, and its texts never change.
//!
//! Earlier programs offered fewer samples, and hashed other texts. Most types accept the first samples, and have one text. These are the texts of
//! `{id:Id,by:Map<Key,u8>}`, the newest first. `Id` accepts only a later sample, as a UUID does, and `Key` none.
//!
//! | hash | text | in a table of types |
//! |---|---|---|
//! | today's | `{id:str,by:[str=u8]}` | an entry with codec 253 before the type, unless it equals `first` |
//! | `cut` | `{id:str,by:[str]}` | codec 254 in its place, in old tables only |
//! | `detail` | `{id:str,by:[!Key:str]}` | codec 255, unless it equals `first` |
//! | `first` | `{id:!Id:str,by:_}` | the entry of the type itself |
//!
//! The newest hash that both sides have decides. A plain list of former hashes would not do: `cut` of a map is today's hash of a `Vec<String>`.
//!
//! Tables still get `detail` and `first`, although today's nodes compare neither: a start compares the table of the last process with older ones in its journal.

use super::form::Form;
use super::tree::Tree;
use super::{Fingerprint, fnv1a};
use crate::Codec;
use devts_proto::claim::TypeEntry;

/// In place of a codec: this entry is no type, and has another hash of the next one.
const TODAY: u8 = 253;
const CUT: u8 = 254;
const DETAIL: u8 = 255;

/// The former hashes of a definition, as far as they are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Former {
    source: Source,
    cut: Option<u64>,
    /// `first` and `detail`. Their texts have names of types: as this compiler prints them, and as compilers before 2025 did.
    marked: [[u64; 2]; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The hash of the fingerprint is certainly today's.
    Today,
    /// A table without an entry 253.
    Table,
    /// A line of a lock without a text. It does not say which of the hashes it has.
    Lock,
}

/// Whether a former hash shows that two definitions are the same.
pub(super) fn is_same(ours: &Fingerprint, theirs: &Fingerprint) -> bool {
    let (Former { source, cut, marked }, other) = (ours.former, theirs.former);
    let has_cut = cut == Some(theirs.hash);
    let [first, detail] = other.marked[0];
    // Two equal hashes in a pair mean that there is no detail.
    let agrees = |of: &[u64; 2]| of[0] == first && (of.contains(&detail) || of[1] == first);
    match (source, other.source) {
        (Source::Today, Source::Today) => ours.names_fields() && has_cut, // see `Former::of_event`
        (_, Source::Lock) => has_cut || marked.as_flattened().contains(&theirs.hash),
        _ if cut.is_some() && other.cut.is_some() => cut == other.cut,
        _ => marked.iter().any(agrees),
    }
}

/// The texts of `first`, `detail` and `cut` for one type, from its traces with the first samples and with more.
pub(super) fn texts(first: &Tree, detailed: &Tree, codec: Codec) -> [String; 3] {
    let newest = if codec.names_fields() { first } else { detailed };
    [first.marked_text(), newest.marked_text(), newest.text()]
}

impl Former {
    /// With field names `cut` was also written as today's hash. A `text` without `+` has no cut. It gets the hash with `+` in that place, so that a
    /// field may come to accept more values.
    pub(super) fn of_event([first, detail, mut cut]: [String; 3], text: &str, codec: Codec) -> Former {
        if codec.names_fields() && !text.ends_with('+') {
            cut.push('+');
        }
        let unborrowed = [&first, &detail].map(|text| text.replace("<'_>", "").replace("'_, ", ""));
        let marked = [[first, detail], unborrowed].map(|texts| texts.map(|text| fnv1a(text.as_bytes())));
        Former { source: Source::Today, cut: Some(fnv1a(cut.as_bytes())), marked }
    }

    /// Locks have no marked hashes of states.
    pub(super) fn of_state(detailed: &Tree) -> Former {
        let cut = fnv1a(detailed.text().as_bytes());
        Former { source: Source::Today, cut: Some(cut), marked: [[cut; 2]; 2] }
    }

    /// A line of a lock. Only today's have the text of their hash.
    pub(super) fn of_line(hash: u64, has_text: bool) -> Former {
        Former {
            source: if has_text { Source::Today } else { Source::Lock },
            cut: None,
            marked: [[hash; 2]; 2],
        }
    }
}

/// The entries of a definition in a table of types. The last one is the type.
pub(crate) fn entries(name: &str, version: u16, of: &Fingerprint) -> Vec<TypeEntry> {
    let [first, detail] = of.former.marked[0];
    let entry = |version, (shape, codec)| TypeEntry { name: name.into(), version, shape, codec };
    let others = [(of.hash, TODAY), (detail, DETAIL)].into_iter().filter(|(hash, _)| *hash != first);
    others.map(|other| entry(u16::MAX, other)).chain([entry(version, (first, of.codec))]).collect()
}

/// Reads a table of types: it holds the hashes that came before the next type.
#[derive(Default)]
pub(crate) struct TableReader {
    today: Option<u64>,
    cut: Option<u64>,
    detail: Option<u64>,
}

impl TableReader {
    /// The fingerprint of the next entry. `None` if it is no type, but a hash of the next one.
    pub(crate) fn next(&mut self, entry: &TypeEntry) -> Option<Fingerprint> {
        match entry.codec {
            TODAY => self.today = Some(entry.shape),
            CUT => self.cut = Some(entry.shape),
            DETAIL => self.detail = Some(entry.shape),
            _ => return Some(std::mem::take(self).of_type(entry)),
        }
        None
    }

    fn of_type(self, entry: &TypeEntry) -> Fingerprint {
        let TableReader { today, cut, detail } = self;
        let source = if today.is_some() { Source::Today } else { Source::Table };
        let former = Former { source, cut, marked: [[entry.shape, detail.unwrap_or(entry.shape)]; 2] };
        // Old tables with one `first` and different details must not get one hash.
        let hash = today.unwrap_or(entry.shape ^ detail.unwrap_or(0));
        Fingerprint { codec: entry.codec, hash, former }
    }
}

// ---- states ----------------------------------------------------------------------------------------------------

/// The shape of a state with aliases: `!<T#>:U`. Earlier programs know it as `U`, where the aliases of a variant count as variants.
pub(super) fn with_aliases(by_name: &str, earlier: &str) -> String {
    format!("!<{by_name}#>:{earlier}")
}

/// The text of a state's shape with its aliases, and the one that earlier programs know.
pub(super) fn state_texts(shape: &str) -> (&str, &str) {
    shape.strip_prefix("!<").and_then(|rest| rest.split_once("#>:")).unwrap_or((shape, shape))
}

/// The forms by which two states are compared. A state of an earlier program may agree only with the form that such programs know. Most variants with an
/// alias have left a mark (`!`) there.
pub(super) fn comparable(given: &str, taken: &str) -> (Form, Form) {
    let ((given, given_earlier), (taken, earlier)) = (state_texts(given), state_texts(taken));
    let agree = |(given, taken): &(Form, Form)| given.misread_as(taken).is_none();
    let marks = |shape: &str| shape.matches('!').count();
    let by_name = (Form::of(given), Form::of(taken));
    if given != given_earlier || marks(given) < marks(earlier) || agree(&by_name) {
        return by_name;
    }
    Some((Form::of(given), Form::of(earlier))).filter(agree).unwrap_or(by_name)
}

#[cfg(test)]
mod tests;
