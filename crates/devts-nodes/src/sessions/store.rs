//! `SessionStore`: maps the four operations of `tower-sessions` to the writes of a `Kv`.

use super::data::{Baseline, StoredSession};
use super::expiry::{date_after, ttl_until};
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use async_trait::async_trait;
use devts::rt::Runtime;
use devts::toolkit::{extension, warn_throttled};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tower_sessions_core::session::{Id, Record};
use tower_sessions_core::session_store::{Error, Result};

/// How many ids `create` tries. Random ids of 128 bits collide only if their generator is broken.
const ID_ATTEMPTS: usize = 3;
/// How long a load waits for a missing session while the node is catching up, and how often it checks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// A store for `tower-sessions` that replicates sessions to every instance. Cheap to clone.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::Kv;
/// use devts_nodes::sessions::SessionStore;
/// use tower_sessions::SessionManagerLayer;
///
/// # async fn example() -> devts::Result {
/// let process = devts::Process::from_env()?;
/// let kv = process.join(Kv::default()).data(process.path("kv")?).await?;
/// let sessions = SessionManagerLayer::new(SessionStore::new(kv.into()));
/// let app: axum::Router = axum::Router::new().layer(sessions);
/// # Ok(()) }
/// ```
///
/// # Guarantees
///
/// - A logout (`Session::flush`, `delete` or `cycle_id`) wins over every concurrent save, also across a
///   partition. Saving a session that has ended succeeds and stores nothing.
/// - A login, change or logout is visible on every reachable instance before the call returns.
/// - Loading a session sends nothing. Saving an unchanged session renews its TTL about once a minute, or
///   after a tenth of the TTL if that is shorter. A renewal never overwrites a concurrent change.
/// - While an instance catches up after a partition, loading an unknown session waits for up to 5 s and then
///   fails. It is not reported as missing, which would delete the user's cookie.
/// - If two requests change a session concurrently, one of the two versions is kept as a whole.
///
/// An instance that is cut off is waited for until it is declared failed, which takes a few seconds. Until
/// the partition heals, that instance still accepts sessions that were logged out elsewhere. It also cannot
/// log out a session that it has not received, because `tower-sessions` forgets an id that fails to load.
///
/// A session is stored as JSON under the key `session/<id>`, and the limits of [`Kv`](crate::Kv) apply. The
/// data of a loaded record has the additional key `devts.loaded`, from which a save learns what its request
/// changed. Do not wrap this store in a `CachingSessionStore`, which would hide the logouts of other
/// instances.
///
/// # Errors
///
/// Operations fail with `Error::Backend` if the node is stopping, the session exceeds 1 MiB, or the map or
/// the disk is full. On a full disk, a request that leaves its session unchanged succeeds without extending
/// the TTL.
///
/// Writes also fail if a live instance has not confirmed them within 10 s. The write is not rolled back in
/// that case, and still reaches that instance.
///
/// # Cancel safety
///
/// A cancelled write is either applied and replicated as usual, or not applied at all.
#[derive(Clone)]
pub struct SessionStore {
    kv: KvHandle,
    /// Generates session ids in place of `tower-sessions`, if it is set.
    id_source: Option<Arc<dyn Runtime>>,
    loads: Arc<LoadCount>,
}

/// The number of sessions that have been loaded from a node, through any store.
#[derive(Default)]
struct LoadCount(AtomicU64);

/// A session in the local replica that has not expired.
struct LiveSession {
    stored: StoredSession,
    remaining: Duration,
}

impl SessionStore {
    /// Creates a store that keeps its sessions in `kv`. The map can hold other keys as well.
    pub fn new(kv: KvHandle) -> SessionStore {
        SessionStore { loads: extension(kv.node()), kv, id_source: None }
    }

    /// Makes the store draw the ids of new sessions from `runtime`.
    ///
    /// Use this in the simulator. `tower-sessions` draws ids from the operating system, so two runs with the
    /// same random seed would otherwise differ.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts_nodes::KvHandle;
    /// use devts_nodes::sessions::SessionStore;
    ///
    /// fn simulated_store(kv: KvHandle, place: &devts::sim::Place) -> SessionStore {
    ///     SessionStore::new(kv).ids_from(place.runtime())
    /// }
    /// ```
    #[must_use]
    pub fn ids_from(self, runtime: impl Runtime) -> SessionStore {
        SessionStore { id_source: Some(Arc::new(runtime)), ..self }
    }

    fn new_id(&self) -> Result<Id> {
        let Some(runtime) = &self.id_source else { return Ok(Id::default()) };
        let mut bytes = [0; 16];
        let filled = runtime.fill_random(&mut bytes);
        filled.map_err(|error| Error::Backend(format!("cannot generate a session id: {error}")))?;
        Ok(Id(i128::from_le_bytes(bytes)))
    }

    async fn read(&self, id: &Id) -> Result<Option<LiveSession>> {
        let found = self.kv.get_with_ttl(&key(id)).await.map_err(|error| backend_error("read", error))?;
        let Some((value, remaining)) = found else { return Ok(None) };
        let remaining = remaining.unwrap_or(Duration::MAX);
        Ok(Some(LiveSession { stored: StoredSession::decode(&value)?, remaining }))
    }

    /// Reads a session, and reports it as missing only if the node is not known to be behind.
    ///
    /// `tower-sessions` deletes the cookie of a missing session, which would log out a user whose session is
    /// still on its way. After an error it keeps the cookie.
    async fn read_when_caught_up(&self, id: &Id) -> Result<Option<LiveSession>> {
        if let Some(current) = self.read(id).await? {
            return Ok(Some(current));
        }
        let node = self.kv.node();
        let deadline = node.now() + CATCH_UP_TIMEOUT;
        loop {
            // Checked before the read, because the session can be the last event that the node was missing.
            let is_behind = node.is_catching_up();
            let current = self.read(id).await?;
            if current.is_some() || !is_behind {
                return Ok(current);
            }
            if node.now() >= deadline {
                let text = "cannot load the session: this instance is still catching up after a partition, \
                            and may not have received it yet. Retry the request";
                return Err(Error::Backend(text.into()));
            }
            node.sleep(CATCH_UP_POLL).await;
        }
    }

    /// Returns a number that differs from that of every other load on any node. It uses no randomness, so
    /// that simulations are deterministic.
    fn next_load_id(&self) -> u64 {
        let node = self.kv.node();
        // The time distinguishes the processes of a node, each of which counts from zero.
        let mut hasher = DefaultHasher::new();
        (node.id().get(), node.wall(), self.loads.0.fetch_add(1, Relaxed)).hash(&mut hasher);
        hasher.finish()
    }

    /// An error would turn every request that races with a logout into a server error, so this only logs.
    fn report_discarded_change(&self) {
        let text = "discarded a change to a session that was logged out, has expired or is unknown here. To \
                    start a new session in a handler, call `flush` or `cycle_id` instead of `clear`";
        warn_throttled(self.kv.node(), "devts::sessions", "discarded", text);
    }
}

impl fmt::Debug for SessionStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionStore").field("kv", &self.kv).finish_non_exhaustive()
    }
}

#[async_trait]
impl tower_sessions_core::SessionStore for SessionStore {
    async fn create(&self, record: &mut Record) -> Result<()> {
        let Some(ttl) = ttl_until(record.expiry_date) else { return Ok(()) };
        // After `cycle_id`, the record still has the baseline of the old session.
        Baseline::remove(record);
        let value = StoredSession::from_record(record, None).encode()?;
        for _ in 0..ID_ATTEMPTS {
            // After `flush`, the record still has the id from the client's cookie. Reusing it would let a
            // delayed save undo the logout, and let a client choose the id of its next session.
            record.id = self.new_id()?;
            let created = self.kv.create(key(&record.id), value.clone()).ttl(ttl).everywhere().await;
            if created.map_err(|error| backend_error("create", error))? {
                return Ok(());
            }
        }
        Err(Error::Backend("cannot create the session: every generated id is already in use".into()))
    }

    async fn save(&self, record: &Record) -> Result<()> {
        let Some(ttl) = ttl_until(record.expiry_date) else { return self.delete(&record.id).await };
        let baseline = Baseline::from_record(record);
        let new = StoredSession::from_record(record, baseline.as_ref());
        let Some(current) = self.read(&record.id).await? else {
            if !new.matches_baseline(baseline.as_ref()) {
                self.report_discarded_change();
            }
            return Ok(());
        };
        if !new.must_overwrite(baseline.as_ref(), &current.stored) {
            // This renews the value that the replica has by now, which may be newer than `current`.
            let renewed = self.kv.renew(&key(&record.id), ttl).await;
            return renewed.map(drop).map_err(|error| backend_error("renew", error));
        }
        // The session may have been deleted since it was read, here or on another instance. An update loses
        // against that delete: `kv::order` explains why.
        let updated = self.kv.update(key(&record.id), new.encode()?).ttl(ttl).everywhere().await;
        if !updated.map_err(|error| backend_error("save", error))? {
            self.report_discarded_change();
        }
        Ok(())
    }

    async fn load(&self, id: &Id) -> Result<Option<Record>> {
        Ok(self.read_when_caught_up(id).await?.map(|current| Record {
            id: *id,
            data: current.stored.into_loaded(self.next_load_id()).collect(),
            expiry_date: date_after(current.remaining),
        }))
    }

    async fn delete(&self, id: &Id) -> Result<()> {
        self.kv.delete(&key(id)).everywhere().await.map(drop).map_err(|error| backend_error("delete", error))
    }
}

fn key(id: &Id) -> String {
    format!("session/{id}")
}

/// The message omits the session id, which is a credential.
fn backend_error(action: &str, error: KvError) -> Error {
    Error::Backend(format!("cannot {action} the session: {error}"))
}
