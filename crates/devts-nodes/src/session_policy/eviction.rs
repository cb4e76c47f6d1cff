//! Decides how early a session is evicted, from the first bytes of its JSON.

use crate::kv::entry::Entry;
use crate::kv::map::quota::EvictionClass;

/// The first fields of a stored session, which decide how early it is evicted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Head {
    /// A hash of the names in the session's data. The sessions of a crawler have other names than those of
    /// logged-in users, and thus almost always another group.
    pub(crate) group: u8,
    pub(crate) is_new: bool,
}

impl Head {
    /// Reads only the start of the value, because this runs in the node's turn for every write.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Head> {
        let rest = bytes.strip_prefix(br#"{"group":"#)?;
        let (group, rest) = rest.split_at(rest.iter().position(|byte| *byte == b',')?);
        Some(Head {
            group: str::from_utf8(group).ok()?.parse().ok()?,
            is_new: rest.starts_with(br#","new":true"#),
        })
    }
}

/// Returns whether a stored session of any release has no data. Like [`Head::decode`], it reads only the
/// start.
pub(crate) fn has_no_data(bytes: &[u8]) -> bool {
    // The data is the first object inside the value.
    let data = bytes.iter().skip(1).skip_while(|byte| **byte != b'{');
    data.take(2).eq(b"{}")
}

/// A session is in use once a later request has loaded it, which renews it. A session of 0.1.0 does not
/// record that, so it counts as in use unless it is empty.
pub(super) fn classify(entry: &Entry) -> EvictionClass {
    let head = entry.value.as_deref().and_then(Head::decode);
    let is_empty = entry.value.as_deref().is_some_and(has_no_data);
    EvictionClass {
        is_in_use: !is_empty && (head.is_none_or(|head| !head.is_new) || entry.is_renewed()),
        group: head.map_or(0, |head| head.group),
    }
}
