//! Ends all sessions of one user.
//!
//! Deleting the sessions that this instance knows would miss those that are being created elsewhere, for
//! example on an instance that is cut off. So the call also stores an [`Ending`]. Each session lists the
//! endings of its user that existed when it was written, and is invalid if there is any other. No clock is
//! involved.
//!
//! A new ending leaves the previous ones in place. A replica can receive a later login before the delete of
//! an ending, and would then find that the session does not list it.
//!
//! | key | value |
//! |---|---|
//! | `sessions/field/FIELD` | empty. Tells a load where in a session's data to look for a user |
//! | `sessions/ended/HASH/NUMBER` | the hashed key of the session that is kept, if any |

use super::data::{Data, StoredSession};
use super::keys::{Keys, hash, scan};
use super::search::{Search, field_value, id_text};
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::kv::map::KvMap;
use crate::session_policy::{ENDING_PREFIX, PREFIX};
use bytes::Bytes;
use std::time::Duration;

const FIELD_PREFIX: &str = "sessions/field/";
/// How much longer than the longest TTL of any session an ending is kept. An instance that is cut off renews
/// its sessions in the meantime.
const ENDING_MARGIN: Duration = Duration::from_hours(30 * 24);
/// How long an ending is still listed after it has stopped applying. Replicas expire it at different times.
const ENDING_GRACE: Duration = Duration::from_hours(24);
/// How many endings of one user are kept, which bounds the list in each session.
const ENDINGS_PER_USER: usize = 32;
/// How many sessions are read or revoked at once.
const PAGE: usize = 500;

/// The record that the sessions of a user were ended.
#[derive(PartialEq)]
pub(super) struct Ending {
    pub(super) number: u64,
    kept: Bytes,
    applies: bool,
}

impl Ending {
    /// Returns whether this ends the session with this hashed key, which was written after the endings
    /// `seen`.
    pub(super) fn ends(&self, key: &str, seen: &[u64]) -> bool {
        self.applies && !seen.contains(&self.number) && self.kept != key.as_bytes()
    }
}

/// Returns the prefix of the endings of the user who has this id in `field`.
fn ending_prefix(field: &str, id: &str) -> String {
    format!("{ENDING_PREFIX}{}/", hash(format!("{field}\0{id}").as_bytes()))
}

/// Returns `None` if the session has no user in `field`.
pub(super) fn ending_prefix_of_session(field: &str, data: &Data) -> Option<String> {
    let id = field_value(data, field).filter(|id| !id.is_null())?;
    Some(ending_prefix(field, &id_text(id)))
}

/// Returns the fields by which sessions have been ended. There are normally at most two.
pub(super) fn fields(map: &KvMap) -> Vec<String> {
    scan(map, FIELD_PREFIX).map(|(key, _)| key[FIELD_PREFIX.len()..].to_owned()).collect()
}

/// Returns the endings of the user of a session with this data.
pub(super) async fn endings(kv: &KvHandle, fields: &[String], data: &Data) -> Result<Vec<Ending>, KvError> {
    let prefixes: Vec<String> =
        fields.iter().filter_map(|field| ending_prefix_of_session(field, data)).collect();
    if prefixes.is_empty() {
        return Ok(Vec::new());
    }
    kv.inspect(move |map, node| {
        let parse = |(key, kept): (&str, &Bytes)| {
            let applies = map.remaining_ttl(key, node).is_none_or(|remaining| remaining > ENDING_GRACE);
            Some(Ending { number: key.rsplit_once('/')?.1.parse().ok()?, kept: kept.clone(), applies })
        };
        prefixes.iter().flat_map(|prefix| scan(map, prefix)).filter_map(parse).collect()
    })
    .await
}

/// Ends the sessions of a user on all instances, except the one with the hashed key `kept`. Returns how many
/// this instance knew. `number` must be unique.
pub(super) async fn end_sessions(
    kv: &KvHandle,
    search: &mut Search<'_>,
    kept: Option<String>,
    number: u64,
) -> Result<usize, KvError> {
    let (count, longest_ttl) = revoke_sessions(kv, search, kept.as_ref()).await?;
    let ttl = longest_ttl.saturating_add(ENDING_MARGIN + ENDING_GRACE);
    for field in search.fields() {
        let prefix = ending_prefix(field, &search.id);
        let surplus = surplus_endings(kv, prefix.clone()).await?;
        let field = format!("{FIELD_PREFIX}{field}");
        if kv.get(&field).await?.is_none() {
            kv.put(field, "").await?;
        }
        // The events of one node arrive in order, so this also confirms the earlier writes.
        kv.put(format!("{prefix}{number}"), kept.clone().unwrap_or_default()).ttl(ttl).everywhere().await?;
        for key in surplus {
            kv.delete(&key).await?;
        }
    }
    Ok(count)
}

/// Returns the keys of the oldest endings of a user, which make space for a new one.
async fn surplus_endings(kv: &KvHandle, prefix: String) -> Result<Vec<String>, KvError> {
    kv.inspect(move |map, node| {
        let age = |key| Some(map.entry(key)?.lifetime()?.saturating_sub(map.remaining_ttl(key, node)?));
        let mut keys: Vec<&str> = scan(map, &prefix).map(|(key, _)| key).collect();
        keys.sort_by_cached_key(|key| age(*key));
        keys.into_iter().skip(ENDINGS_PER_USER - 1).map(Into::into).collect()
    })
    .await
}

/// Revokes the sessions of a user. Returns their number, and the longest TTL of any session.
async fn revoke_sessions(
    kv: &KvHandle,
    search: &mut Search<'_>,
    kept: Option<&String>,
) -> Result<(usize, Duration), KvError> {
    let (mut sessions, longest_ttl) = find_sessions(kv, search).await?;
    sessions.retain(|keys| keys.last() != kept);
    // A session can be under both of its keys while it is being migrated.
    sessions.sort_by(|left, right| (left.last(), right.len()).cmp(&(right.last(), left.len())));
    sessions.dedup_by(|later, earlier| later.last() == earlier.last());
    for page in sessions.chunks(PAGE) {
        kv.revoke(page.concat()).await?;
    }
    Ok((sessions.len(), longest_ttl))
}

/// Returns the keys of each session of a user, the hashed key last, and the longest TTL of any session.
async fn find_sessions(
    kv: &KvHandle,
    search: &mut Search<'_>,
) -> Result<(Vec<Vec<String>>, Duration), KvError> {
    let mut sessions = Vec::new();
    let mut longest_ttl = Duration::ZERO;
    let mut after: Option<String> = None;
    loop {
        // A turn for each page lets other tasks and writes run in between.
        let page = kv.node().with(move |kv, _| {
            let page = kv.store().entries_after(PREFIX, after.as_deref()).take(PAGE);
            page.map(|(key, entry)| (key.to_owned(), entry.value.clone(), entry.lifetime()))
                .collect::<Vec<_>>()
        });
        let page = page.await?;
        let Some((last, ..)) = page.last() else { return Ok((sessions, longest_ttl)) };
        after = Some(last.clone());
        for (key, value, ttl) in page {
            longest_ttl = longest_ttl.max(ttl.unwrap_or_default());
            let Some(stored) = value.and_then(|value| StoredSession::decode(&value).ok()) else {
                continue;
            };
            if search.visit(stored.data()) {
                sessions.push(Keys::of_plain(&key).map_or(vec![key], |keys| vec![keys.plain, keys.hashed]));
            }
        }
    }
}
