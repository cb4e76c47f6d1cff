//! Web requests that use the session store of a simulated node.

use super::kv_nodes::Three;
use devts::Result;
use devts_nodes::sessions::SessionStore;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::session::Id;
use tower_sessions::{Expiry, Session};

pub(crate) const TTL: Duration = Duration::from_secs(100);

pub(crate) fn sliding(ttl: Duration) -> Option<Expiry> {
    Some(Expiry::OnInactivity(ttl.try_into().unwrap()))
}

/// Stores the first value of a new session, and returns its id.
pub(crate) async fn save_new(session: Session, key: &str, value: impl Serialize) -> Result<Id> {
    session.insert(key, value).await?;
    session.save().await?;
    Ok(session.id().unwrap())
}

impl Three {
    pub(crate) fn store(&self, node: usize) -> SessionStore {
        SessionStore::new(self.kv(node))
    }

    /// Returns the session of a request that has just loaded it.
    pub(crate) async fn request(&self, node: usize, id: Id) -> Result<Session> {
        let session = Session::new(Some(id), Arc::new(self.store(node)), sliding(TTL));
        session.load().await?;
        Ok(session)
    }

    pub(crate) async fn log_in(&self, node: usize) -> Result<Id> {
        save_new(Session::new(None, Arc::new(self.store(node)), sliding(TTL)), "user", "Ada").await
    }

    pub(crate) async fn user(&self, node: usize, id: Id) -> Result<Option<String>> {
        Ok(self.request(node, id).await?.get("user").await?)
    }

    pub(crate) async fn assert_user(&self, id: Id, user: Option<&str>) -> Result {
        for node in 0..3 {
            assert_eq!(self.user(node, id).await?.as_deref(), user, "node {node}");
        }
        Ok(())
    }

    pub(crate) async fn events_emitted(&self) -> Result<u64> {
        let mut count = 0;
        for node in self.cluster.running() {
            count += node.stats().await?.counted.engine.events_emitted;
        }
        Ok(count)
    }
}
