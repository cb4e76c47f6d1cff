//! Maps the four operations of `tower-sessions` to the writes of a `Kv`.

use super::admission::{Slot, admit, once_admitted, refuse};
use super::cut_off::{is_half_silent, may_be_missing_writes, may_exist_elsewhere};
use super::data::{BASELINE_KEY, Baseline, Data, EMPTY, StoredSession};
use super::expiry::{date_after, ttl_until};
use super::keys::{Keys, has_checksum, with_checksum};
use super::lookup::{Found, Lookup, look_up};
use super::pauses::has_just_resumed;
use super::signing::{is_signed, report_ignored_logout, sign};
use super::store::SessionStore;
use super::users::{Ending, endings, fields};
use crate::kv::error::KvError;
use crate::session_policy::running::flush_policy;
use async_trait::async_trait;
use devts::toolkit::warn_throttled;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions_core::session::{Id, Record};
use tower_sessions_core::session_store::{Error, Result};

/// How many ids `create` tries. Random ids collide only if their generator is broken.
const ID_ATTEMPTS: usize = 3;
/// How long a load waits for a missing session while the node is catching up, and how often it checks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// A session in the local replica that has not ended.
struct LiveSession {
    found: Found,
    stored: StoredSession,
    /// The numbers of the current endings of its user.
    endings: Vec<u64>,
    /// The fields by which any sessions have been ended.
    fields: Vec<String>,
}

impl LiveSession {
    fn is_unused(&self) -> bool {
        self.stored.is_new && !self.found.is_renewed
    }
}

#[async_trait]
impl tower_sessions_core::SessionStore for SessionStore {
    async fn create(&self, record: &mut Record) -> Result<()> {
        // After `flush`, the record still has the id from the client's cookie. Reusing it would let a delayed
        // save undo the logout, and let a client choose the id of its next session.
        record.id = self.new_id()?;
        let Some(ttl) = ttl_until(record.expiry_date) else { return Ok(()) };
        // After `cycle_id`, the record still has the baseline of the old session.
        let previous = record.data.remove(BASELINE_KEY);
        let previous = previous.as_ref().and_then(Baseline::from_json).filter(Baseline::has_data);
        let new = StoredSession::from_record(record, None);
        if new.data().is_empty() {
            let signed = sign(&self.kv, self.random_id()?, self.random_id()?).await;
            record.id = signed.map_err(|error| backend_error("create", error))?.unwrap_or(record.id);
            // If the request adds data and saves again, the baseline says that the id is ours.
            self.baseline(&Keys::of(&record.id), EMPTY, Vec::new()).add_to(record);
            return Ok(());
        }
        once_admitted(&self.kv, self.create_with_data(record, new, previous, ttl)).await
    }

    async fn save(&self, record: &Record) -> Result<()> {
        let Some(ttl) = ttl_until(record.expiry_date) else { return self.delete(&record.id).await };
        let keys = Arc::new(Keys::of(&record.id));
        let baseline = Baseline::from_record(record);
        let baseline = baseline.as_ref();
        // The second attempt is for a session that was renamed or created since it was read.
        for _ in 0..2 {
            let is_saved = match self.read(&keys).await? {
                Some(current) if current.stored.has_data_of(record) => self.renew(&current, ttl).await?,
                // These futures are large, and most saves do not need them.
                Some(current) => Box::pin(self.admit_change(record, baseline, current, ttl)).await?,
                None => Box::pin(self.save_missing(record, baseline, ttl)).await?,
            };
            if is_saved {
                return Ok(());
            }
        }
        self.discard(&StoredSession::from_record(record, baseline), baseline);
        Ok(())
    }

    async fn load(&self, id: &Id) -> Result<Option<Record>> {
        let keys = Arc::new(Keys::of(id));
        let current = match self.read(&keys).await? {
            Some(current) => Some(current),
            None => Box::pin(self.read_when_caught_up(*id, &keys)).await?,
        };
        // An emptied session keeps its key only for a save without a load. A tombstone in its place would
        // have to refuse that save, because it might be that of a logout.
        let Some(current) = current.filter(|current| !current.stored.data().is_empty()) else {
            return Ok(None);
        };
        if current.is_unused() {
            Box::pin(self.mark_as_used(current.found.key)).await;
        }
        let data = current.stored.into_data().into_iter().collect();
        let mut record = Record { id: *id, data, expiry_date: date_after(current.found.remaining) };
        let value = String::from_utf8_lossy(&current.found.value);
        self.baseline(&keys, &value, current.endings).add_to(&mut record);
        Ok(Some(record))
    }

    async fn delete(&self, id: &Id) -> Result<()> {
        let deleted = async {
            let keys = self.keys_to_delete(id).await?;
            if !keys.is_empty() {
                self.kv.revoke(keys).everywhere().await?;
            }
            Ok(())
        };
        deleted.await.map_err(|error| backend_error("delete", error))?;
        self.check_logout_is_replicated()
    }
}

impl SessionStore {
    fn new_id(&self) -> Result<Id> {
        self.random_id().map(with_checksum)
    }

    fn random_id(&self) -> Result<Id> {
        let Some(runtime) = &self.id_source else { return Ok(Id::default()) };
        let mut bytes = [0; 16];
        let filled = runtime.fill_random(&mut bytes);
        filled.map_err(|error| Error::Backend(format!("cannot generate a session id: {error}")))?;
        Ok(Id(i128::from_le_bytes(bytes)))
    }

    fn baseline<'a>(&self, keys: &'a Keys, value: &'a str, endings: Vec<u64>) -> Baseline<'a> {
        Baseline { load_id: self.shared.unique_number(self.kv.node()), key: &keys.hashed, value, endings }
    }

    /// Returns the state of a session, and the fields by which sessions have been ended.
    async fn look_up(&self, keys: &Arc<Keys>) -> Result<(Lookup, Vec<String>)> {
        self.check_is_current()?;
        let keys = keys.clone();
        let found = self.kv.inspect(move |map, node| (look_up(map, &keys, node), fields(map))).await;
        found.map_err(|error| backend_error("read", error))
    }

    async fn read(&self, keys: &Arc<Keys>) -> Result<Option<LiveSession>> {
        let (found, fields) = match self.look_up(keys).await? {
            (Lookup::Live(found), fields) => (found, fields),
            (Lookup::Unknown | Lookup::Expired | Lookup::LoggedOut, _) => return Ok(None),
            (Lookup::HalfDeleted, _) => {
                Box::pin(self.remove_ended([&keys.plain, &keys.hashed])).await;
                return Ok(None);
            }
        };
        let stored = StoredSession::decode(&found.value)?;
        let endings = endings(&self.kv, &fields, stored.data()).await;
        let endings = endings.map_err(|error| backend_error("read", error))?;
        if stored.lists_endings() && endings.iter().any(|ending| ending.ends(&keys.hashed, &stored.endings)) {
            Box::pin(self.remove_ended([&found.key, &keys.hashed])).await;
            return Ok(None);
        }
        Ok(Some(LiveSession { found, stored, endings: numbers(&endings), fields }))
    }

    /// Reads a session, and reports it as missing only if the node is not known to be behind or cut off.
    ///
    /// `tower-sessions` deletes the cookie of a missing session, which would log out a user whose session is
    /// still on its way. After an error it keeps the cookie.
    async fn read_when_caught_up(&self, id: Id, keys: &Arc<Keys>) -> Result<Option<LiveSession>> {
        let node = self.kv.node();
        let deadline = node.now() + CATCH_UP_TIMEOUT;
        loop {
            let is_in_doubt = may_exist_elsewhere(&self.kv, id).await;
            let is_in_doubt = is_in_doubt.map_err(|error| backend_error("read", error))?;
            // Right after a pause, the view is stale and would show the node as connected and up to date.
            if is_in_doubt && has_just_resumed(node) && node.now() < deadline {
                node.sleep(CATCH_UP_POLL).await;
                continue;
            }
            // A node that reconnects goes from cut off to behind to having the session. Checking in the same
            // order ensures that one of the three is seen.
            let is_split = is_in_doubt && is_half_silent(node).await;
            let is_behind = node.is_catching_up();
            let current = self.read(keys).await?;
            if current.is_some() || !(is_behind || is_split) {
                return Ok(current);
            }
            if !is_behind {
                let text = "cannot load the session: this instance is cut off from at least half of the \
                            instances, which may have the session. Retry the request on another instance";
                warn_throttled(node, "devts::sessions", "cut off", text);
                return Err(Error::Backend(text.into()));
            }
            if node.now() >= deadline {
                let text = "cannot load the session: this instance is still catching up after a partition, \
                            and may not have received it yet. Retry the request";
                return Err(Error::Backend(text.into()));
            }
            node.sleep(CATCH_UP_POLL).await;
        }
    }

    /// Deletes the value of a session that a read has found to be invalid. After a failure the session is
    /// still invalid, and the next read retries.
    async fn remove_ended(&self, keys: [&String; 2]) {
        if !self.kv.node().is_disk_full() {
            _ = self.kv.revoke(keys).await;
        }
    }

    /// Records that a client has come back, which protects its session from eviction.
    ///
    /// The mark is a renewal that leaves the deadline as it is, because a write of the value could revert a
    /// concurrent change. After a failure the next load retries.
    async fn mark_as_used(&self, key: String) {
        if self.kv.node().is_disk_full() {
            return;
        }
        let marked = self.kv.node().with(move |kv, cx| {
            let is_marked = kv.store().entry(&key).is_none_or(|entry| entry.is_renewed());
            let remaining = kv.remaining_ttl(&key, cx).filter(|_| !is_marked)?;
            kv.touch(&key, remaining, cx).ok()
        });
        _ = marked.await;
    }

    /// `previous` is the session that `cycle_id` has replaced.
    async fn create_with_data(
        &self,
        record: &mut Record,
        mut new: StoredSession,
        previous: Option<Baseline<'_>>,
        ttl: Duration,
    ) -> Result<()> {
        self.check_is_current()?;
        let endings = self.endings(new.data()).await?;
        if let Some(previous) = &previous
            && self.has_ended_since(previous, &endings).await?
        {
            self.report_discarded_change();
            return Ok(());
        }
        new.is_new = previous.is_none();
        new.endings = numbers(&endings);
        for _ in 0..ID_ATTEMPTS {
            if self.insert(Keys::of(&record.id), &new, ttl).await? {
                return Ok(());
            }
            record.id = self.new_id()?;
        }
        Err(Error::Backend("cannot create the session: every generated id is already in use".into()))
    }

    /// Stores a new session. Returns `false` if its id is in use.
    async fn insert(&self, keys: Keys, new: &StoredSession, ttl: Duration) -> Result<bool> {
        let value = new.encode()?;
        let created = async {
            flush_policy(&self.kv).await?;
            self.kv.create(keys.hashed, value).ttl(ttl).with_fsync().everywhere().await
        };
        created.await.map_err(|error| backend_error("create", error))
    }

    /// Renews the value that the replica has by now, which may be newer than `current`. Returns `false` if
    /// there is none.
    async fn renew(&self, current: &LiveSession, ttl: Duration) -> Result<bool> {
        self.kv.renew(&current.found.key, ttl).await.map_err(|error| backend_error("renew", error))
    }

    /// Calls [`save_change`](Self::save_change) once that is admitted. A logout is never refused.
    async fn admit_change(
        &self,
        record: &Record,
        baseline: Option<&Baseline<'_>>,
        mut current: LiveSession,
        ttl: Duration,
    ) -> Result<bool> {
        let slot = admit(&self.kv).await;
        if slot.is_none() && !StoredSession::from_record(record, baseline).may_log_out(&current.stored) {
            return Err(refuse(self.kv.node()));
        }
        let has_waited = slot.as_ref().is_none_or(Slot::has_waited);
        let save = async {
            // The change must not overwrite a logout that has arrived during the wait.
            if has_waited {
                let Some(latest) = self.read(&Arc::new(Keys::of(&record.id))).await? else {
                    return Ok(false);
                };
                current = latest;
            }
            self.save_change(record, baseline, &current, ttl).await
        };
        let is_saved = save.await;
        slot.into_iter().for_each(Slot::complete);
        is_saved
    }

    /// Handles the save of a record whose data differs from `current`. Returns `false` if the key has lost
    /// its value since.
    async fn save_change(
        &self,
        record: &Record,
        baseline: Option<&Baseline<'_>>,
        current: &LiveSession,
        ttl: Duration,
    ) -> Result<bool> {
        let mut new = StoredSession::from_record(record, baseline);
        if new.was_emptied(baseline, &current.stored) {
            self.discard(&new, baseline);
            return Ok(true);
        }
        let is_as_loaded = baseline.is_some_and(|loaded| loaded.value == current.found.value);
        if !is_as_loaded && new.is_outdated(baseline, &current.stored) {
            return self.renew(current, ttl).await;
        }
        new.is_new = current.is_unused() && !baseline.is_some_and(Baseline::has_data);
        new.endings = self.endings_for_update(&new, current).await?;
        flush_policy(&self.kv).await.map_err(|error| backend_error("save", error))?;
        // The session may have been deleted since it was read, here or on another instance. An update loses
        // against that delete: `kv::order` explains why.
        let update = self.kv.update(&current.found.key, new.encode()?).ttl(ttl).with_fsync().everywhere();
        update.await.map_err(|error| backend_error("save", error))
    }

    /// Handles the save of a session that has no value. It is stored only if the store has issued its id for
    /// an empty session. Returns `false` if a change was not stored.
    async fn save_missing(
        &self,
        record: &Record,
        baseline: Option<&Baseline<'_>>,
        ttl: Duration,
    ) -> Result<bool> {
        let new = StoredSession::from_record(record, baseline);
        if new.data().is_empty() || new.matches_baseline(baseline) {
            return Ok(true);
        }
        once_admitted(&self.kv, self.insert_if_issued(record, new, baseline, ttl)).await
    }

    async fn insert_if_issued(
        &self,
        record: &Record,
        mut new: StoredSession,
        baseline: Option<&Baseline<'_>>,
        ttl: Duration,
    ) -> Result<bool> {
        let keys = Arc::new(Keys::of(&record.id));
        let is_issued = match (self.look_up(&keys).await?.0, baseline) {
            (Lookup::Unknown, Some(baseline)) => !baseline.has_data() && baseline.key == keys.hashed,
            (Lookup::Unknown, None) if self.is_signed(record.id).await? => true,
            (Lookup::Unknown | Lookup::Expired, None) => {
                let text = "cannot save the session: its id has expired or is unknown, and `clear` keeps the id \
                            from the cookie. To start a new session in a handler, call `flush` instead";
                return Err(Error::Backend(text.into()));
            }
            _ => false,
        };
        if !is_issued {
            return Ok(false);
        }
        new.is_new = true;
        new.endings = numbers(&self.endings(new.data()).await?);
        self.insert(Arc::unwrap_or_clone(keys), &new, ttl).await
    }

    async fn is_signed(&self, id: Id) -> Result<bool> {
        is_signed(&self.kv, id).await.map_err(|error| backend_error("read", error))
    }

    /// Returns the keys for which a logout must write tombstones.
    async fn keys_to_delete(&self, id: &Id) -> std::result::Result<Vec<String>, KvError> {
        let keys = Keys::of(id);
        let both = [keys.plain.clone(), keys.hashed.clone()];
        let [has_plain, has_hashed] =
            self.kv.inspect(|map, _| both.map(|key| map.entry(&key).is_some())).await?;
        if has_plain || has_hashed {
            // Another instance may be renaming a session that has a plain key.
            return Ok(has_plain.then_some(keys.plain).into_iter().chain([keys.hashed]).collect());
        }
        // The session may be on its way here. If 0.1.0 has issued its id, it has no checksum.
        let may_exist = has_checksum(id)
            || self.shared.expects_old_ids(self.kv.node())
            || is_signed(&self.kv, *id).await?;
        // A node that has all secrets knows that the id was never issued, like the random one that `cycle_id`
        // deletes in a request without a session.
        if !may_exist && may_be_missing_writes(self.kv.node()).await {
            report_ignored_logout(self.kv.node());
        }
        Ok(may_exist.then_some(keys.hashed).into_iter().collect())
    }

    async fn endings(&self, data: &Data) -> Result<Vec<Ending>> {
        let found = async { endings(&self.kv, &self.kv.inspect(|map, _| fields(map)).await?, data).await };
        found.await.map_err(|error| backend_error("read", error))
    }

    /// Returns the endings that the next value of a session lists.
    ///
    /// An ending of the current user may have arrived since `current` was checked. Listing it would let the
    /// session survive it.
    async fn endings_for_update(&self, new: &StoredSession, current: &LiveSession) -> Result<Vec<u64>> {
        let listed = endings(&self.kv, &current.fields, new.data()).await;
        let mut listed = numbers(&listed.map_err(|error| backend_error("read", error))?);
        if listed.iter().any(|number| !current.endings.contains(number)) {
            let of_current = numbers(&self.endings(current.stored.data()).await?);
            listed.retain(|number| current.endings.contains(number) || !of_current.contains(number));
        }
        Ok(listed)
    }

    /// Returns whether one of `endings` has ended a session since it was loaded. `cycle_id` must not carry
    /// the login of such a session into a new one.
    async fn has_ended_since(&self, previous: &Baseline<'_>, endings: &[Ending]) -> Result<bool> {
        let applies =
            |ending: &Ending| ending.ends(previous.key, &previous.endings) && endings.contains(ending);
        Ok(!endings.is_empty() && self.endings(&previous.data()?).await?.iter().any(applies))
    }

    /// Reports a save that stores nothing, if its request has changed the session.
    fn discard(&self, new: &StoredSession, baseline: Option<&Baseline>) {
        if !new.data().is_empty() && !new.matches_baseline(baseline) {
            self.report_discarded_change();
        }
    }

    /// An error would turn every request that races with a logout into a server error, so this only logs.
    fn report_discarded_change(&self) {
        let text = "discarded a change to a session that was logged out, has expired, was evicted or is unknown \
                    here. To start a new session in a handler, call `flush` first";
        warn_throttled(self.kv.node(), "devts::sessions", "discarded", text);
    }
}

fn numbers(endings: &[Ending]) -> Vec<u64> {
    endings.iter().map(|ending| ending.number).collect()
}

/// The message omits the session id, which is a credential.
fn backend_error(action: &str, error: KvError) -> Error {
    Error::Backend(format!("cannot {action} the session: {error}"))
}
