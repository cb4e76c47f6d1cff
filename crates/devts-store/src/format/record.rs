//! Format 1 of the journal has no record for the commit index, which is encoded as an append without entries.

use crate::storage::proposal::Proposal;
use crate::storage::record::{DiskId, DurableState, Entry, Record};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;

/// A record as it is on disk. It borrows the large parts, so that encoding does not copy them.
#[derive(Serialize, Deserialize)]
enum Format1<'a, Entries = Cow<'a, [Entry]>> {
    State(Cow<'a, DurableState>),
    Vote { term: u64, vote: Option<DiskId> },
    Append { after: u64, entries: Entries },
}

/// Returns a value with the encoding of a [`Record::Append`], without cloning the entries.
pub(crate) fn borrowed_append(after: u64, entries: &[Entry<&Proposal>]) -> impl Serialize {
    Format1::Append { after, entries }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record: Format1<'_> = match self {
            Record::State(state) => Format1::State(Cow::Borrowed(state)),
            Record::Vote { term, vote } => Format1::Vote { term: *term, vote: *vote },
            Record::Append { after, entries } => Format1::Append { after: *after, entries: entries.into() },
            Record::Committed { until } => Format1::Append { after: *until, entries: Cow::Borrowed(&[]) },
        };
        record.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Record, D::Error> {
        Ok(match <Format1<'_>>::deserialize(deserializer)? {
            Format1::State(state) => Record::State(state.into_owned()),
            Format1::Vote { term, vote } => Record::Vote { term, vote },
            Format1::Append { after, entries } if entries.is_empty() => Record::Committed { until: after },
            Format1::Append { after, entries } => Record::Append { after, entries: entries.into_owned() },
        })
    }
}
