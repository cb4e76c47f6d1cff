//! Checks the sessions and the other data of the `Kv` nodes in a sample.

use super::common::BATCHES;
use super::{Sample, Source};
use devts::Result;
use devts_nodes::sessions::SessionStore;
use std::sync::Arc;
use tower_sessions::Session;
use tower_sessions::session::Id;

impl Sample {
    pub(super) async fn check_sessions(&self) -> Result {
        assert!(!self.receipts.sessions.is_empty());
        for (user, id) in &self.receipts.sessions {
            let id = id.parse()?;
            let session = Session::new(Some(id), Arc::new(self.web.services.sessions()), None);
            let loaded = session.get::<String>("user").await?;
            if user.ends_with("logged-out") {
                assert_eq!(loaded, None);
                self.check_tombstone(session_keys(id)).await?;
            } else {
                assert_eq!(loaded.as_ref(), Some(user));
            }
        }
        Ok(())
    }

    pub(super) async fn check_kv(&self) -> Result {
        for batch in BATCHES {
            let entries = self.web.services.kv().scan(batch).await?;
            let entries: Vec<_> =
                entries.iter().map(|(key, value)| format!("{key}={}", value.escape_ascii())).collect();
            let expected =
                ["expiring=soon", "kept=new", "renewed=again"].map(|entry| format!("{batch}/{entry}"));
            assert_eq!(entries, expected);
            self.check_tombstone(vec![format!("{batch}/deleted")]).await?;
        }
        Ok(())
    }

    /// Checks the entries with a TTL after their deadline.
    pub(super) async fn check_expiry(&self) -> Result {
        let kv = self.web.services.kv().with_reserved_keys();
        for batch in BATCHES {
            assert_eq!(kv.get_with_ttl(&format!("{batch}/kept")).await?, Some(("new".into(), None)));
            assert_eq!(kv.get(&format!("{batch}/expiring")).await?, None);
            assert_eq!(kv.get(&format!("{batch}/renewed")).await?, None);
        }
        for (user, id) in &self.receipts.sessions {
            for key in session_keys(id.parse()?) {
                assert_eq!(kv.get_with_ttl(&key).await?, None, "{user}");
            }
        }
        Ok(())
    }

    pub(super) async fn check_named_map(&self, batch: &str) -> Result {
        assert_eq!(self.web.extras.carts.scan(batch).await?, [(batch.into(), "tea".into())]);
        Ok(())
    }

    /// Checks that one of the keys has a tombstone. Backups contain none.
    async fn check_tombstone(&self, keys: Vec<String>) -> Result {
        if self.source == Source::Directories {
            let problem = format!("no tombstone for {keys:?}");
            let has_tombstone = self.web.services.kv().inspect(move |map, _| {
                keys.iter().filter_map(|key| map.entry(key)).any(|entry| entry.is_delete())
            });
            assert!(has_tombstone.await?, "{problem}");
        }
        Ok(())
    }
}

/// Returns the hashed and the plain key of a session.
fn session_keys(id: Id) -> Vec<String> {
    vec![SessionStore::key(&id), format!("session/{id}")]
}
