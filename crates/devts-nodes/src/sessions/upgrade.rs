//! Migrates sessions from keys with plain ids to hashed keys.
//!
//! The disks and backups of 0.1.0 and 0.1.1 can hold plain keys. New sessions always get hashed keys.

use super::keys::{HASHED_PREFIX, Keys};
use crate::kv::entry::Entry;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::kv::node::Kv;
use crate::session_policy::PREFIX;
use devts::Context;

/// How many keys one turn of a migration looks at.
const KEYS_PER_TURN: usize = 200;

/// Renames all sessions with plain keys. After an error, the next call continues.
///
/// `on_found` is called after each page of keys that contained such a session.
pub(super) async fn migrate(kv: &KvHandle, on_found: impl Fn()) -> Result<(), KvError> {
    let mut after = None;
    loop {
        let (last, has_found) = kv.node().with(move |kv, cx| migrate_page(kv, after, cx)).await??;
        if has_found {
            on_found();
        }
        after = last;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Returns the last key that it has looked at, or `None` at the end, and whether it found a session.
fn migrate_page(
    kv: &mut Kv,
    after: Option<String>,
    cx: &mut Context<Kv>,
) -> Result<(Option<String>, bool), KvError> {
    let keys = kv.store().entries_after(PREFIX, after.as_deref()).map(|(key, _)| key);
    let mut page: Vec<String> =
        keys.take_while(|key| !key.starts_with(HASHED_PREFIX)).take(KEYS_PER_TURN).map(Into::into).collect();
    let mut has_found = false;
    for keys in page.iter().filter_map(|key| Keys::of_plain(key)) {
        let Some(plain) = kv.store().entry(&keys.plain).filter(|plain| plain.value.is_some()) else {
            continue;
        };
        has_found = true;
        let hashed = kv.store().entry(&keys.hashed);
        if hashed.is_some_and(Entry::is_delete) {
            kv.delete(&keys.plain, cx)?;
        } else if hashed.is_some_and(|hashed| hashed.version > plain.version) {
            // The session has moved already, and this value is stale. A delete of the plain key would count
            // as a logout and keep the id in its tombstone, so the value is deleted under an unused name.
            let unused = format!("{}/{}/{}", keys.hashed, plain.version.stamp, plain.version.boot);
            if kv.rename(&keys.plain, &unused, cx)? {
                kv.delete(&unused, cx)?;
            }
        } else {
            kv.rename(&keys.plain, &keys.hashed, cx)?;
        }
    }
    Ok((page.pop(), has_found))
}
