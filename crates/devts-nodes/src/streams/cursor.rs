//! `Cursor`: a position in the order of all messages, and its text.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::hash::{Hash, Hasher};

/// The position of a subscriber. It is valid on every instance, and across deployments.
///
/// A subscription to any stream can start at it, but it records the progress of only one subscription. To
/// resume several streams from one cursor, use [`Streams::subscribe_all`](super::Streams::subscribe_all).
///
/// A cursor is displayed and serialized as 32 hexadecimal digits. Any text converts to a cursor: one that is
/// malformed, or is from another cluster or from before a restore, makes a subscription yield
/// [`Lagged`](super::StreamItem::Lagged).
///
/// A cursor is not a permission, because a client can make up an earlier one. See
/// [`Subscription::not_before`](super::Subscription::not_before).
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Cursor {
    /// The id of the store, or 0 for a sentinel such as `OLDEST`. Indexes of different stores are unrelated.
    pub(super) store: u64,
    /// The subscriber has received the messages up to this index of the Raft log.
    pub(super) index: u64,
    /// The number of the HTTP request in which a client has presented the cursor, or 0. It is no part of the
    /// position. See [`Resumption`](super::resumption::Resumption).
    pub(super) request: u64,
}

impl Cursor {
    /// Starts a subscription at the oldest message that is still retained.
    ///
    /// If the stream has lost earlier messages, or this instance cannot rule that out, the retained ones
    /// follow a [`Lagged`](super::StreamItem::Lagged). Later replays can get it too, so do not react to it
    /// by starting over.
    pub const OLDEST: Cursor = Cursor::new(0, 1);
    /// Starts a subscription before the first message ever appended. It is the default on an instance that
    /// has no replica yet, and so does not know the present position. Unlike `OLDEST`, it continues at the
    /// present after a `Lagged`.
    pub(super) const BEGINNING: Cursor = Cursor::new(0, 2);
    /// A cursor that belongs to no store.
    pub(super) const INVALID: Cursor = Cursor::new(0, 0);

    pub(super) const fn new(store: u64, index: u64) -> Cursor {
        Cursor { store, index, request: 0 }
    }

    /// Returns `bound` if this cursor precedes it.
    pub(super) fn not_before(self, bound: Cursor) -> Cursor {
        if self.precedes(bound) { bound } else { self }
    }

    /// Returns whether both cursors belong to the same store, and this one is earlier.
    pub fn precedes(self, other: Cursor) -> bool {
        // The constants are sentinels rather than positions, so they have no order.
        self.store != 0 && self.store == other.store && self.index < other.index
    }

    /// The length is fixed, so that a truncated cursor cannot be mistaken for an earlier one.
    fn parse(text: &str) -> Option<Cursor> {
        let is_well_formed = text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let bits = u128::from_str_radix(text, 16).ok().filter(|_| is_well_formed)?;
        Some(Cursor::new((bits >> 64) as u64, bits as u64))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Cursor) -> bool {
        self.store == other.store && self.index == other.index
    }
}

impl Eq for Cursor {}

impl Hash for Cursor {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.store, self.index).hash(state);
    }
}

impl From<&str> for Cursor {
    fn from(text: &str) -> Cursor {
        Cursor::parse(text.trim()).unwrap_or(Cursor::INVALID)
    }
}

impl From<String> for Cursor {
    fn from(text: String) -> Cursor {
        text.as_str().into()
    }
}

impl From<Cursor> for String {
    fn from(cursor: Cursor) -> String {
        cursor.to_string()
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.store, self.index)
    }
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cursor({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::Cursor;

    /// Browsers and databases keep this text across upgrades.
    #[test]
    fn text_is_stable_and_only_whole_cursors_are_valid() {
        let text = "00000000000000ab0000000000000107";
        let cursor = Cursor::new(0xab, 0x107);
        assert_eq!((Cursor::from(text), cursor.to_string().as_str()), (cursor, text));
        for malformed in ["", "7", &text[..31], &text.replacen('0', "+", 1), &"é".repeat(16)] {
            assert_eq!(Cursor::from(malformed), Cursor::INVALID, "{malformed}");
        }
    }
}
