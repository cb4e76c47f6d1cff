//! Resolves the names that a node needs at startup, retrying until the join timeout.

use crate::error::line;
use crate::node_core::join_error::JoinError;
use crate::node_core::lookups::no_answer;
use crate::sync::within;
use devts_rt::{Runtime, Transport};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// The retry delay for a name that does not resolve.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Resolves names until a deadline on the runtime's clock.
pub(crate) struct Resolver<'a> {
    pub(crate) runtime: &'a dyn Runtime,
    pub(crate) transport: &'a dyn Transport,
    pub(crate) until: Duration,
}

impl Resolver<'_> {
    /// Resolves `host:port` to at least one address.
    pub(super) async fn resolve(&self, what: &'static str, name: &str) -> Result<Vec<SocketAddr>, JoinError> {
        let mut failure: Option<io::Error> = None;
        loop {
            let left = self.until.saturating_sub(self.runtime.now());
            let answer = match left.is_zero() {
                true => None,
                false => within(self.runtime, left, self.transport.resolve(name.to_string())).await,
            };
            let error = match answer {
                Some(Ok(all)) if !all.is_empty() => return Ok(all),
                Some(Ok(_)) => io::Error::new(io::ErrorKind::NotFound, "the name has no address"),
                Some(Err(error)) => error,
                None => {
                    let source = Some(failure.unwrap_or_else(no_answer));
                    return Err(JoinError::Address { what, address: name.to_string(), source });
                }
            };
            if failure.is_none() {
                log::warn!(target: "devts", "cannot resolve `{what}` address `{name}`: {}; still trying", line(&error));
            }
            failure = Some(error);
            self.runtime.sleep(RETRY_AFTER.min(left)).await;
        }
    }
}
