//! Reads and commits the ledger of a schedule.

use crate::error::StoreError;
use crate::lease::{LeaseClient, RETRY_DELAY};
use crate::lease_state::ledger::{Ledger, key};
use crate::storage::map::{Precondition, Write};

impl Ledger {
    /// Loads the ledger with a linearizable read. It is empty if the schedule has never run.
    pub(crate) async fn load(lease: &LeaseClient) -> Result<Ledger, StoreError> {
        let key = key(lease.name());
        let found = lease.store.read_urgently(move |server| server.map_at(0)?.get(&key).cloned()).await?;
        found.as_ref().map_or(Ok(Ledger::default()), Ledger::decode)
    }

    /// Commits the ledger, and retries transient errors for the duration of the lease.
    ///
    /// Fails with `LeaseLost` if another node has written the ledger since it was read.
    pub(crate) async fn save(&mut self, lease: &LeaseClient) -> Result<(), StoreError> {
        let node = lease.store.node();
        let deadline = node.now() + lease.duration();
        let value = self.encode();
        let write = Write {
            key: key(lease.name()),
            value: Some(value.clone()),
            precondition: Precondition::Version(self.version),
        };
        self.version = loop {
            match lease.store.write(write.clone(), lease.write_timeout()).await {
                Ok(version) => break version,
                // An earlier attempt with an unknown result has been applied.
                Err(StoreError::Changed { now: Some(now) }) if now.value == value => break now.version,
                Err(StoreError::Changed { .. }) => return Err(StoreError::LeaseLost),
                Err(
                    StoreError::Unknown | StoreError::NoMajority | StoreError::Busy | StoreError::StorageFull,
                ) if node.now() < deadline => node.sleep(RETRY_DELAY).await,
                Err(error) => return Err(error),
            }
        };
        Ok(())
    }
}
