//! Reserved keys, which belong to a component that shares the map with the program, such as the session
//! store.

use super::KvMap;
use crate::kv::entry::Entry;
use crate::kv::session_key::is_hashed_session_key;
use crate::limits::WriteError;

/// The prefix of the map's own records about absent replicas. It is reserved in every map.
pub(crate) const ABSENCE_PREFIX: &str = "devts/absent/";

/// A replica holds the sessions of the others even if no session store has reserved their prefix on it.
#[inline]
fn is_always_reserved(key: &str) -> bool {
    let is_record = |rest: &str| ["ended/", "field/", "secret/"].iter().any(|kind| rest.starts_with(kind));
    key.starts_with(ABSENCE_PREFIX)
        || is_hashed_session_key(key)
        || key.strip_prefix("sessions/").is_some_and(is_record)
}

impl KvMap {
    #[inline]
    pub(crate) fn is_reserved(&self, key: &str) -> bool {
        is_always_reserved(key) || self.policies.end_of_reservation(key).is_some()
    }

    pub(crate) fn check_unreserved(&self, key: &str) -> Result<(), WriteError> {
        if self.is_reserved(key) { Err(WriteError::Reserved) } else { Ok(()) }
    }

    /// Operators may end a session by deleting its key, which no scan reveals.
    pub(crate) fn check_removable(&self, key: &str) -> Result<(), WriteError> {
        if key.starts_with("session/") { Ok(()) } else { self.check_unreserved(key) }
    }

    /// Like [`entries_after`](KvMap::entries_after), without the reserved keys.
    pub(crate) fn unreserved_after<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        let mut rest = self.entries_after(prefix, after);
        std::iter::from_fn(move || {
            loop {
                let (key, entry) = rest.next()?;
                match self.policies.end_of_reservation(key) {
                    // Visiting a million sessions would stall the node.
                    Some(end) => rest = self.entries_after(prefix, Some(end.max(key))),
                    None if is_always_reserved(key) => {}
                    None => return Some((key, entry)),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::version::Version;

    #[test]
    fn scans_skip_exactly_the_reserved_keys() {
        let visible = ["a", "r", "r.", "r0", "rs", "z"];
        let reserved = ["devts/absent/1", "r/", "r/1", "r/\u{10ffff}", "r/\u{10ffff}\u{10ffff}1", "rs/1"];
        let mut map = KvMap::default();
        ["r/", "rs/"].into_iter().for_each(|prefix| map.reserve(prefix));
        let version = Version { stamp: Default::default(), node: 1, boot: 1 };
        let values = visible.iter().chain(&reserved).map(|key| (key.to_string(), Some("v".into())));
        for write in map.prepare(version, values).unwrap() {
            map.apply(write).unwrap();
        }
        let keys = |prefix, after| Vec::from_iter(map.scan_after(prefix, after).map(|(key, _)| key));
        assert_eq!(keys("", None), visible);
        assert_eq!(keys("r", Some("r/")), ["r0", "rs"]);
        assert_eq!(keys("r/", None), [""; 0]);
        assert!(reserved.iter().all(|key| map.get(key).is_none() && map.entry(key).is_some()));
    }
}
