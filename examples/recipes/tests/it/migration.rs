//! Moving the state of a `Machine` into a disk machine.

use crate::cache::Cache;
use crate::expiry::insert;
use devts::{Error, Result};
use devts_store::{At, DiskMachine, Machine, StoreHandle};
use std::collections::BTreeMap;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct InMemory(BTreeMap<String, String>);

impl Machine for InMemory {
    const NAME: &'static str = "in-memory";
    type Command = (String, String);
    type Reply = ();

    fn apply(&mut self, (key, value): Self::Command, _at: &mut At) {
        self.0.insert(key, value);
    }
}

/// Copies the state into new files. They get no position, so the new store imports them.
async fn export(old: &StoreHandle<InMemory>, new: &mut Cache) -> Result {
    if new.applied()?.is_some() || new.snapshot()?.next().is_some() {
        return Err(Error::msg("the files are those of an earlier attempt"));
    }
    let entries = old.read(|state| state.0.clone()).await?;
    let transaction = new.database.begin_write()?;
    for (key, value) in &entries {
        insert(&transaction, key, value, u64::MAX)?;
    }
    Ok(transaction.commit()?)
}

mod tests {
    use super::*;
    use crate::cluster::{simulate, start};
    use futures_util::future::try_join_all;

    #[test]
    fn state_that_one_instance_has_exported_reaches_all_replicas() -> Result {
        simulate(async |_, hosts| {
            let old = start(hosts, |store, _| store.machine::<InMemory>()).await?;
            old[0].apply(("tea".into(), "green".into())).await?;
            let mut caches = crate::cache::open_three()?;
            export(&old[1], &mut caches[1]).await?;
            assert!(export(&old[1], &mut caches[1]).await.is_err());
            try_join_all(old.iter().map(|store| store.node().stop())).await?;

            for (store, cache) in crate::cache::start(hosts, &caches).await?.iter().zip(&caches) {
                store.barrier().await?;
                assert_eq!(cache.stored("tea")?.as_deref(), Some("green"));
            }
            Ok(())
        })
    }
}
