//! Operator actions on a lease: removing it from the store, and resetting the numbers of `once`.

use super::LeaseClient;
use crate::client::TIMEOUT;
use crate::error::StoreError;
use crate::lease_state::grant::Grant;
use crate::lease_state::ledger;
use crate::server::Server;
use crate::storage::map::{Precondition, Write};
use crate::waiters::watchers::Change;
use devts::FeedItem;
use futures_util::future::BoxFuture;

impl LeaseClient {
    /// Deletes the grant and the ledger. Returns false if a node holds the lease.
    pub(crate) fn forget(&self) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.forget_grant_and_ledger())
    }

    /// Clears the last number of `once`, even while a node holds the lease.
    pub(crate) fn renumber(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.clear_number())
    }

    async fn forget_grant_and_ledger(&self) -> Result<bool, StoreError> {
        if !self.forget_grant().await? {
            return Ok(false);
        }
        let key = self.key.clone();
        let name = self.name().to_owned();
        let find = move |server: &mut Server| {
            let map = server.map_at(0)?;
            let is_taken_again = map.get(&key).is_some();
            ledger::delete(map, &name).filter(|_| !is_taken_again)
        };
        let Some(write) = self.store.read_urgently(find).await? else { return Ok(true) };
        match self.store.write(write, TIMEOUT).await {
            Ok(_) | Err(StoreError::Changed { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn forget_grant(&self) -> Result<bool, StoreError> {
        let store = &self.store;
        loop {
            let key = self.key.clone();
            let find = move |server: &mut Server| {
                let found = server.map_at(0).and_then(|map| map.get(&key)).cloned();
                (found, server.watch(key.clone()))
            };
            let (Some(found), mut changes) = store.read_urgently(find).await? else { return Ok(true) };
            let grant = Grant::read(&found)?;
            if !grant.is_free() {
                // A live holder renews the lease before it expires, which makes the delete below fail.
                let is_other = |change: Option<FeedItem<Change>>| match change {
                    Some(FeedItem::Item(change)) => change.key != self.key,
                    missed => missed.is_some(),
                };
                let changed = async { while is_other(changes.next().await) {} };
                _ = store.node().with_timeout(grant.expiry(), changed).await;
            }
            let write = Write::delete(self.key.clone(), found.version);
            match store.write(write, TIMEOUT).await {
                Ok(_) | Err(StoreError::Changed { now: None }) => return Ok(true),
                Err(StoreError::Changed { now: Some(now) }) if !Grant::read(&now)?.is_free() => {
                    return Ok(false);
                }
                Err(StoreError::Changed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn clear_number(&self) -> Result<(), StoreError> {
        let key = self.key.clone();
        let mut found = self.store.read_urgently(move |server| server.map_at(0)?.get(&key).cloned()).await?;
        while let Some(now) = found {
            let grant = Grant::read(&now)?;
            // This write changes the version, so the fencing token must be stored explicitly. The holder's
            // next renewal conflicts, finds its own id in the new grant, and adopts it.
            let fence = grant.fencing_token(now.version);
            let new = Grant { fence, once: None, ..grant };
            let write = new.write(self.key.clone(), Precondition::Version(now.version));
            match self.store.write(write, TIMEOUT).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Changed { now }) => found = now,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
