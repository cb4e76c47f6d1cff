//! `Session`: a connection's side of its session.
//!
//! A client trusts its session, and so its locks, for two thirds of the timeout after each response. A server
//! must therefore respond only while the session cannot expire within that time. Only a command proves that,
//! so an instance that is cut off falls silent once its last renewal is [`RENEWAL_INTERVAL`] old.

use super::Store;
use crate::tree::sessions::{Caller, Connect, RENEWAL_INTERVAL, Refusal};
use crate::tree::{Applied, Command};
use crate::wire::request::Handshake;
use crate::wire::response;
use anyhow::{Result, anyhow, bail, ensure};
use bytes::Bytes;
use std::time::{Duration, Instant};

/// ZooKeeper's defaults for `minSessionTimeout` and `maxSessionTimeout`.
const MIN_TIMEOUT_MILLIS: i32 = 4_000;
const MAX_TIMEOUT_MILLIS: i32 = 40_000;
const PASSWORD_BYTES: usize = 16;

pub(super) struct Session {
    pub(super) store: Store,
    pub(super) caller: Caller,
    password: Bytes,
    timeout: Duration,
    /// When the last command that has renewed the session was submitted.
    renewed: Instant,
}

/// Returns for how long after a renewal the session has two thirds of its timeout left.
fn safe_time(timeout: Duration) -> Duration {
    RENEWAL_INTERVAL + timeout / 3
}

impl Session {
    /// Returns `None` if the session has expired. Otherwise, the local replica now has all that the client
    /// can have seen elsewhere.
    pub(super) async fn connect(
        store: &Store,
        handshake: Handshake,
        connection: u64,
    ) -> Result<Option<Session>> {
        let Handshake { seen_zxid, timeout_millis, session, password } = handshake;
        let password = match session {
            None => new_password()?,
            Some(_) if password.len() == PASSWORD_BYTES => password,
            Some(_) => return Ok(None),
        };
        let timeout =
            Duration::from_millis(timeout_millis.clamp(MIN_TIMEOUT_MILLIS, MAX_TIMEOUT_MILLIS) as u64);
        let store = store.within(safe_time(timeout));
        let renewed = Instant::now();
        let connect = Connect { session, password: password.clone(), timeout, connection, seen_zxid };
        let caller = match store.apply(Command::Connect(connect)).await? {
            Ok(Applied { zxid, .. }) => Caller { session: session.unwrap_or(zxid), connection },
            Err(Refusal::Expired) => return Ok(None),
            Err(_) => {
                bail!("the client has seen zxid {seen_zxid:#x} of another store, and must be restarted")
            }
        };
        let session = Session { store, caller, password, timeout, renewed };
        session.check_renewal()?;
        Ok(Some(session))
    }

    pub(super) fn acceptance(&self) -> Bytes {
        response::accepted(self.caller.session, &self.password, self.timeout)
    }

    /// Records that a write has succeeded.
    pub(super) fn renewed_at(&mut self, submitted: Instant) {
        self.renewed = self.renewed.max(submitted);
    }

    pub(super) fn needs_renewal(&self) -> bool {
        self.renewed.elapsed() >= RENEWAL_INTERVAL
    }

    pub(super) async fn renew(&mut self) -> Result<()> {
        let submitted = Instant::now();
        apply(&self.store, Command::Renew(self.caller)).await?;
        self.renewed = submitted;
        self.check_renewal()
    }

    /// The timeout of the call is not enough, because this process may have been paused.
    fn check_renewal(&self) -> Result<()> {
        ensure!(self.renewed.elapsed() < safe_time(self.timeout), "renewing its session has taken too long");
        Ok(())
    }
}

/// Applies a command of a connection. After an error, the command may have been applied.
pub(super) async fn apply(store: &Store, command: Command) -> Result<Applied> {
    store.apply(command).await?.map_err(|refusal| anyhow!("a command was refused: {refusal:?}"))
}

fn new_password() -> Result<Bytes> {
    let mut password = vec![0; PASSWORD_BYTES];
    getrandom::fill(&mut password)?;
    Ok(password.into())
}
