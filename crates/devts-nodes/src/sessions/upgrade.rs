//! Shares sessions with the last release, which knows them only under their plain ids.
//!
//! While such an instance is a member, the key [`MARKER`] is renewed, so it expires one rollback window after
//! the last of them has gone. Until then, new sessions get plain keys. Afterwards they get hashed keys, and
//! the remaining plain keys are renamed. If all instances were replaced at once, none has seen the last
//! release, so a process that starts with only plain keys creates the marker too.
//!
//! The value of the marker is the window in seconds. An instance without the setting, such as a worker,
//! thereby follows the others.

use super::keys::{HASHED_PREFIX, Keys, PREFIX};
use crate::kv::entry::Entry;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use crate::kv::map::KvMap;
use crate::kv::node::Kv;
use devts::membership::Life;
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const MARKER: &str = "sessions/plain-ids";
const DEFAULT_WINDOW: Duration = Duration::from_secs(3600);
/// The marker must outlast the interval at which it is renewed.
const MIN_WINDOW: Duration = Duration::from_secs(10);
/// An event that every `Kv` of a release with hashed keys handles, and none of the last release.
const NEWER_EVENT: &str = "named-kv.write";
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many keys one turn of a migration looks at.
const KEYS_PER_TURN: usize = 200;

/// What one node knows about the releases of the other replicas.
#[derive(Default)]
pub(super) struct Upgrade(Mutex<State>);

#[derive(Default)]
struct State {
    window: Option<Duration>,
    /// Whether this process has checked if the last release wrote all of its sessions.
    has_checked_keys: bool,
    /// Whether each current replica needs plain ids, if it has said so yet.
    needs_plain_ids: BTreeMap<Life, bool>,
}

impl Upgrade {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_window(&self, window: Duration) {
        self.state().window = Some(Duration::from_secs(window.max(MIN_WINDOW).as_secs()));
    }

    /// Returns whether an instance of the last release is a member, or was one within the rollback window.
    pub(super) async fn needs_plain_ids(&self, kv: &KvHandle) -> Result<bool, KvError> {
        if !self.state().has_checked_keys {
            let is_complete = !kv.node().is_catching_up();
            if kv.inspect(|map, _| has_only_plain_keys(map)).await? {
                self.create_marker(kv).await?;
            }
            self.state().has_checked_keys |= is_complete;
        }
        Ok(self.has_older_member(kv.node()).await || kv.get(MARKER).await?.is_some())
    }

    /// Returns `false` if the marker exists already.
    async fn create_marker(&self, kv: &KvHandle) -> Result<bool, KvError> {
        let window = self.state().window.unwrap_or(DEFAULT_WINDOW);
        kv.create(MARKER, window.as_secs().to_string()).ttl(window).await
    }

    /// Restarts the rollback window if an instance of the last release is a member, and applies its setting.
    pub(super) async fn renew_marker(&self, kv: &KvHandle) -> Result<(), KvError> {
        let has_older_member = self.has_older_member(kv.node()).await;
        let Some((value, remaining)) = kv.get_with_ttl(MARKER).await? else {
            if has_older_member
                && self.create_marker(kv).await?
                && kv.inspect(|map, _| map.scan(HASHED_PREFIX).next().is_some()).await?
            {
                let text = "an instance of an earlier release has joined after the rollback window. It cannot read \
                            the sessions with hashed ids, so their users have to log in again if they reach it";
                warn_throttled(kv.node(), "devts::sessions", "late rollback", text);
            }
            return Ok(());
        };
        let stored = str::from_utf8(&value).ok().and_then(|seconds| seconds.parse().ok());
        let stored = stored.map_or(DEFAULT_WINDOW, Duration::from_secs);
        let window = self.state().window.unwrap_or(stored);
        if window != stored {
            let elapsed = stored.saturating_sub(remaining.unwrap_or_default());
            let ttl = window.saturating_sub(elapsed).max(MIN_WINDOW);
            kv.update(MARKER, window.as_secs().to_string()).ttl(ttl).await?;
        } else if has_older_member {
            kv.renew(MARKER, window).await?;
        }
        Ok(())
    }

    /// Queries each process only until it has responded, so this normally sends nothing.
    async fn has_older_member(&self, node: &Cluster) -> bool {
        let view = node.view();
        let replicas = || view.iter().filter(|member| member.kind == node.kind() && member.id != node.id());
        for member in replicas() {
            if self.state().needs_plain_ids.contains_key(&member.life()) {
                continue;
            }
            if let Ok(Ok(events)) = node.with_timeout(PROBE_TIMEOUT, node.events_of(member.id)).await {
                let is_older = events.iter().all(|event| event.name != NEWER_EVENT);
                let known = &mut self.state().needs_plain_ids;
                known.retain(|life, _| node.view().member(life.node).is_some_and(|now| now.life() == *life));
                known.insert(member.life(), is_older);
            }
        }
        let state = self.state();
        replicas().any(|member| state.needs_plain_ids.get(&member.life()) == Some(&true))
    }
}

fn has_only_plain_keys(map: &KvMap) -> bool {
    map.scan(HASHED_PREFIX).next().is_none() && map.scan(PREFIX).any(|(key, _)| Keys::of_plain(key).is_some())
}

/// Renames all sessions with plain keys. After an error, the next call continues.
pub(super) async fn migrate(kv: &KvHandle) -> Result<(), KvError> {
    let mut after = None;
    loop {
        after = kv.node().with(move |kv, cx| migrate_page(kv, after, cx)).await??;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Returns the last key that it has looked at, or `None` at the end.
fn migrate_page(kv: &mut Kv, after: Option<String>, cx: &mut Context<Kv>) -> Result<Option<String>, KvError> {
    let keys = kv.store().entries_after(PREFIX, after.as_deref()).map(|(key, _)| key);
    let mut page: Vec<String> =
        keys.take_while(|key| !key.starts_with(HASHED_PREFIX)).take(KEYS_PER_TURN).map(Into::into).collect();
    for keys in page.iter().filter_map(|key| Keys::of_plain(key)) {
        if kv.store().get(&keys.plain).is_none() {
            continue;
        }
        if kv.store().entry(&keys.hashed).is_some_and(Entry::is_delete) {
            kv.delete(&keys.plain, cx)?;
        } else {
            kv.rename(&keys.plain, &keys.hashed, cx)?;
        }
    }
    Ok(page.pop())
}
