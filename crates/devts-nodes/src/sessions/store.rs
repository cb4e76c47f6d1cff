//! `SessionStore`: its settings, and the calls that `tower-sessions` does not have.

use super::data::{BASELINE_KEY, Baseline};
use super::keys::Keys;
use super::search::Search;
use super::upkeep::Shared;
use super::users::end_sessions;
use crate::kv::handle::KvHandle;
use crate::limits::Limits;
use crate::session_policy::running::{edit_policy, flush_policy};
use devts::rt::Runtime;
use serde::Serialize;
use std::fmt;
use std::sync::Arc;
use tower_sessions_core::session::{Id, Session};
use tower_sessions_core::session_store::{Error, Result};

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
/// - With a data directory, they are also fsynced on the instance that responds, and on the others within a
///   second. After a power loss of all instances, the latest ones therefore return with that instance. The
///   renewals of the last second can be lost.
/// - Backups leave the sessions out, and a restore changes no session that the instances know.
/// - An empty session is never created in the map. One that was emptied no longer loads, and is evicted
///   first.
/// - A login succeeds even if the sessions have reached their [capacity](SessionStore::capacity).
/// - Loading a session sends nothing, except for one renewal when it is first used again. Saving an unchanged
///   session renews its TTL about once a minute, or after a tenth of the TTL if that is shorter. A renewal
///   never overwrites a concurrent change.
/// - While an instance catches up after a partition, loading an unknown session waits for up to 5 s and then
///   fails. It is not reported as missing, which would delete the user's cookie.
/// - If two requests change a session concurrently, one of the two versions is kept as a whole.
/// - A logout holds for as long as its session could live, and for at least a week. A million other logouts
///   or calls of `cycle_id` can displace it earlier, and a warning is logged well before that. Logouts of
///   sessions that an instance has never received have a [separate limit](KvHandle::revoke) of 100 000.
///
/// Because renewals are throttled, an idle session can expire early by up to the interval between them.
///
/// # Unreachable instances
///
/// An instance that is cut off is waited for until it is declared failed, which takes a few seconds. Later
/// writes do not wait for it. An instance that has stopped or was killed normally leaves the view at once,
/// and so delays no write. One that resumes from a pause waits three seconds for a session that it does not
/// have.
///
/// An instance that reaches fewer than half of the [expected](devts::Builder::expect) instances may be
/// missing logouts. It fails every operation on a session until it has reconnected and caught up, and the
/// user keeps the cookie. A logout fails too, and has to be retried. The instance keeps serving if all
/// missing instances are known to have exited, or if it may [start alone](devts::Builder::start_alone).
///
/// If a partition leaves exactly half of the instances on each side, both keep serving, and merge their
/// logins and logouts afterwards. For ten minutes, loading a missing session then fails if the other side may
/// have created or renewed it, so that the user keeps the cookie. An id that is made up, was logged out or
/// had already expired is reported as missing, and its user can log in.
///
/// If a session expires during those ten minutes, or expired so long ago that the store has forgotten it, a
/// browser that still sends its cookie gets the error too. A login that calls `flush` before anything reads
/// the session works with any cookie, but not behind `axum-login`, which reads the session first.
///
/// An instance that is cut off still passes `can_serve`, because some platforms would replace the last
/// instance that has the data. To take it out of service, [make the minority
/// stop](crate::ServicesBuilder::on_minority).
///
/// # Cookies and other crates
///
/// Load the key for `with_signed` or `with_private` from a secret. With `Key::generate()`, each instance
/// rejects the cookies of the others, and its own after a restart.
///
/// All crates that use sessions must depend on `tower-sessions` 0.15. `axum-login` 0.19 does. `axum-messages`
/// 0.8 needs `tower-sessions` 0.14, so its extractor finds no session.
///
/// With `env_logger`, `tower-sessions` logs each of its spans at the level `info`. The filter
/// `info,tracing::span=off` hides them. With `axum-login`, add `axum_login=warn`.
///
/// # Storage
///
/// A session is stored as JSON under a [hash of its id](SessionStore::key). The data of a loaded record has
/// the additional key `devts.loaded`, from which a save learns what its request changed. Do not wrap this
/// store in a `CachingSessionStore`, which would hide the logouts of other instances.
///
/// # Session ids
///
/// An id has 104 random bits and a checksum, with which a logout ignores made-up ids. The id of a session
/// that starts empty has 88 random bits and a signature instead, which is valid for six to seven days.
///
/// # Rare cases
///
/// - A `delete` on an instance that has not received the session is a [revocation](KvHandle::revoke) of an
///   unknown key. If the session started empty and the instance does not have the secret of its signature
///   either, the id looks made up. The `delete` then has no effect. While an instance is catching up or
///   cannot reach another one, it logs such ids, and counts them in `devts_sessions_logouts_ignored_total`.
/// - An instance needs a few seconds to notice that it is cut off. It does not notice a partition that both
///   closes and refuses its connections, because that normally means that the other processes have exited.
/// - A logout is lost if every instance that has received it loses its state. Without a data directory, that
///   happens if the instance that served it crashes while it is cut off.
/// - An instance that restarts with its wall clock far ahead treats sessions as expired until it has compared
///   their deadlines with those of the other instances. The same holds for sessions that it has missed, if
///   their writer's clock was far behind.
/// - `cycle_id` copies the data that its request has loaded into a new session. A concurrent logout of the
///   old id does not end the new session.
/// - If `Session::remove` leaves other data in the session, it is an ordinary change and not a logout, so a
///   concurrent request can overwrite it.
/// - With `with_always_save(true)`, `tower-sessions` sets the cookie in every response. A slow request that
///   started before a login can therefore put the old id back into the browser, and the user has to log in
///   again.
///
/// # Errors
///
/// Operations fail with `Error::Backend` if the node is stopping, the session exceeds 1 MiB, or the disk is
/// full. On a full disk, a request that leaves its session unchanged succeeds without extending the TTL.
///
/// A save after `Session::clear` fails if the id in the cookie has expired or is unknown, because a save
/// cannot replace the id. Start a login with `flush` or `cycle_id`.
///
/// An instance that has [stepped aside](devts::Member::ready) because it hung is not waited for. It fails to
/// load or save any session until it has received all logouts. So does one that is
/// [cut off](SessionStore#unreachable-instances).
///
/// Writes also fail if a live instance has not confirmed them within 10 s. The write is not rolled back in
/// that case, and still reaches that instance.
///
/// # Cancel safety
///
/// A cancelled write is either applied and replicated as usual, or not applied at all. One that has started
/// counts towards the load of the sessions until the other instances have confirmed it.
#[derive(Clone)]
pub struct SessionStore {
    pub(super) kv: KvHandle,
    /// Generates session ids in place of `tower-sessions`, if it is set.
    pub(super) id_source: Option<Arc<dyn Runtime>>,
    pub(super) shared: Arc<Shared>,
}

impl SessionStore {
    /// The field in which `axum-login` keeps the id of the user, for [`end_all`](SessionStore::end_all).
    pub const AXUM_LOGIN_USER: &str = "/axum-login.data/user_id";

    /// With [`Services`](crate::Services), use [`Services::sessions`](crate::Services::sessions) instead.
    ///
    /// This creates a store that keeps its sessions in `kv`. The map can hold other keys as well. The store
    /// [reserves](crate::Kv::reserve_prefix) the prefixes `session/` and `sessions/`.
    pub fn new(kv: KvHandle) -> SessionStore {
        let kv = kv.with_reserved_keys();
        SessionStore { shared: Shared::of(&kv), kv, id_source: None }
    }

    /// Sets the maximum number and total size of the sessions. Default: the same as the
    /// [limits of the map](crate::KvConfig::limits), which sessions do not count against.
    ///
    /// At the capacity, a new session evicts another one. Sessions that were never used again go first, and
    /// among them the oldest of the most common kind. Sessions are of one kind if their data has the same
    /// keys. A flood of anonymous sessions therefore does not evict a user who has just logged in.
    ///
    /// If fewer than 1 % of the sessions are unused, the same rule applies to the others. It evicts the
    /// session that has gone longest without a change or renewal, and that user has to log in again.
    ///
    /// That 1 % is reserved because a new login also counts as unused until its next request. Evictions of
    /// the other sessions are counted in `devts_kv_evicted_in_use_total`, and a warning is logged from 80 %
    /// of the capacity on. A full store needs much more memory than the size of its data.
    ///
    /// The setting applies to all stores of this node. Use the same on every instance.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts_nodes::sessions::SessionStore;
    /// use devts_nodes::{KvHandle, Limits};
    ///
    /// fn large_store(kv: KvHandle) -> SessionStore {
    ///     SessionStore::new(kv).capacity(Limits { entries: 2_000_000, bytes: 1 << 30 })
    /// }
    /// ```
    #[must_use]
    pub fn capacity(self, limits: Limits) -> SessionStore {
        edit_policy(&self.kv, |policy| policy.capacity = Some(limits));
        self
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

    /// Returns the key of a session in the map, which contains a SHA-256 hash of the id and is safe to log.
    ///
    /// An operator can end a session by deleting this key, although it is reserved.
    ///
    /// A session that an earlier release has stored under its id is moved to this key in the background.
    pub fn key(id: &Id) -> String {
        Keys::of(id).hashed
    }

    /// Logs a user out of all sessions, on all instances. Returns how many of them this instance knew.
    ///
    /// `field` says where the data of a session holds the user's id. It is the key that you pass to
    /// `Session::insert`, or a JSON pointer such as `/account/id` or [`SessionStore::AXUM_LOGIN_USER`]. A
    /// session matches if the value there equals `user`, or is a struct whose field `id` does. A number
    /// equals the string of its digits. A warning is logged if the sessions suggest a mistake, for example if
    /// no session matches but one has the id in another field. There is no warning if `user` is a number that
    /// a struct has in another field than its `id`, because equal numbers are often a coincidence.
    ///
    /// The call wins over concurrent saves and over a concurrent `cycle_id`. An unreachable instance ends the
    /// user's sessions once it reconnects, including any that it has created in the meantime. The call reads
    /// every session, so limit how often a user can trigger it.
    ///
    /// The record of the call is kept for 30 days more than the longest TTL of a session, so a session from
    /// an instance that was cut off for longer stays valid. The map keeps a million such records, and 32 for
    /// one user. An instance that has missed all 32 can log that user out once more.
    ///
    /// The call misses a session that this instance has not received yet in two cases: 0.1.0 has stored it,
    /// or it has a struct in `field` while all sessions here have a plain id. Where the sessions here do not
    /// rule out a struct, a call takes two of the million records.
    ///
    /// To keep the user logged in on the current device, use [`end_others`](SessionStore::end_others).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(sessions: devts_nodes::sessions::SessionStore) -> devts::Result {
    /// // The login handler calls `session.insert("user", "ada")`.
    /// sessions.end_all("user", "ada").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with `Error::Encode` if `user` is `null` in JSON, and with `Error::Backend` if a write fails or
    /// this instance is cut off. Some sessions may have ended by then, and the call can be repeated.
    ///
    /// Fails with `Error::Decode` if sessions store the user in a form that cannot match, such as a tuple or
    /// a struct without `id`. The sessions that do match have ended. Name the id with a JSON pointer instead.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the sessions may have ended.
    pub async fn end_all(&self, field: &str, user: impl Serialize) -> Result<usize> {
        self.end(search_for(field, user)?, None).await
    }

    /// Like [`end_all`](SessionStore::end_all), but keeps the session of the current request, also if the
    /// request cycles its id. A concurrent request with the same cookie is kept too, and stays logged in if
    /// it also cycles the id. To rule that out, call `end_all`, and let the user log in again.
    ///
    /// After a password change with `axum-login`, also call `AuthSession::login` with the updated user,
    /// before `cycle_id`. `axum-login` otherwise ends the current session itself, because its auth hash is
    /// outdated.
    ///
    /// ```text
    /// sessions.end_others(SessionStore::AXUM_LOGIN_USER, updated_user.id(), &session).await?;
    /// auth_session.login(&updated_user).await?;
    /// session.cycle_id().await?;
    /// ```
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use devts_nodes::sessions::SessionStore;
    /// use tower_sessions::Session;
    ///
    /// async fn password_changed(sessions: &SessionStore, user: u64, session: &Session) -> devts::Result {
    ///     sessions.end_others("user", user, session).await?;
    ///     Ok(session.cycle_id().await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`SessionStore::end_all`].
    ///
    /// # Cancel safety
    ///
    /// The same as [`SessionStore::end_all`].
    pub async fn end_others(&self, field: &str, user: impl Serialize, current: &Session) -> Result<usize> {
        let search = search_for(field, user)?;
        let baseline = current.get_value(BASELINE_KEY).await;
        let baseline =
            baseline.map_err(|error| Error::Backend(format!("cannot load the session: {error}")))?;
        let baseline = baseline.as_ref().and_then(Baseline::from_json);
        // Between `cycle_id` and the save, only the baseline says which session this was.
        let kept = current
            .id()
            .map(|id| SessionStore::key(&id))
            .or(baseline.map(|baseline| baseline.key.to_owned()));
        self.end(search, kept).await
    }

    async fn end(&self, mut search: Search<'_>, kept: Option<String>) -> Result<usize> {
        let number = self.shared.unique_number(self.kv.node());
        let ended = async {
            flush_policy(&self.kv).await?;
            end_sessions(&self.kv, &mut search, kept, number).await
        };
        let count = ended.await.map_err(|error| Error::Backend(cannot_end(error)))?;
        self.check_logout_is_replicated()?;
        search.check(self.kv.node()).map_err(|why| Error::Decode(cannot_end(why)))?;
        Ok(count)
    }
}

impl fmt::Debug for SessionStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionStore").field("kv", &self.kv).finish_non_exhaustive()
    }
}

fn search_for(field: &str, user: impl Serialize) -> Result<Search<'_>> {
    let user = serde_json::to_value(user).map_err(|error| Error::Encode(cannot_end(error)))?;
    if user.is_null() {
        return Err(Error::Encode(cannot_end("the id is null. Pass the value that the login stores")));
    }
    Ok(Search::new(field, user))
}

fn cannot_end(why: impl fmt::Display) -> String {
    format!("cannot end the sessions of the user: {why}")
}
