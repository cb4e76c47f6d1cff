//! Expiry on a disk machine.

use crate::cache::Cache;
use devts::Result;
use devts_store::{At, OnDisk, StoreHandle};
use redb::{ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use std::time::Duration;

/// The deadline and the value of each key.
pub(crate) const ENTRIES: TableDefinition<&str, (u64, &str)> = TableDefinition::new("entries");
pub(crate) const DEADLINES: TableDefinition<(u64, &str), ()> = TableDefinition::new("deadlines");

#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum Command {
    Set { key: String, value: String, ttl_seconds: u64 },
    Expire,
}

/// `apply` calls this for each command.
pub(crate) fn execute(transaction: &WriteTransaction, command: &Command, at: &At) -> Result {
    let now = at.time().as_secs();
    match command {
        Command::Set { key, value, ttl_seconds } => {
            insert(transaction, key, value, now.saturating_add(*ttl_seconds))
        }
        Command::Expire => {
            let mut deadlines = transaction.open_table(DEADLINES)?;
            // A bounded number of rows keeps the command short.
            for _ in 0..1000 {
                let Some(key) = first_due(&deadlines, now)? else { break };
                transaction.open_table(ENTRIES)?.remove(&*key)?;
                deadlines.pop_first()?;
            }
            Ok(())
        }
    }
}

pub(crate) fn insert(transaction: &WriteTransaction, key: &str, value: &str, deadline: u64) -> Result {
    let mut deadlines = transaction.open_table(DEADLINES)?;
    if let Some(previous) = transaction.open_table(ENTRIES)?.insert(key, (deadline, value))? {
        deadlines.remove((previous.value().0, key))?;
    }
    deadlines.insert((deadline, key), ())?;
    Ok(())
}

fn first_due(deadlines: &impl ReadableTable<(u64, &'static str), ()>, now: u64) -> Result<Option<String>> {
    let first = deadlines.first()?.map(|(first, _)| first);
    Ok(first.filter(|first| first.value().0 < now).map(|first| first.value().1.into()))
}

/// Every instance calls this at startup.
fn spawn_expiry(store: StoreHandle<OnDisk<Cache>>, cache: Cache) {
    store.lease("expiry").spawn(async move |_lease| {
        loop {
            let now = store.time().await?.as_secs();
            if first_due(&cache.database.begin_read()?.open_table(DEADLINES)?, now)?.is_some() {
                store.apply(Command::Expire).await?;
            } else {
                store.node().sleep(Duration::from_secs(1)).await;
            }
        }
    });
}

pub(crate) async fn get(
    store: &StoreHandle<OnDisk<Cache>>,
    cache: &Cache,
    key: &str,
) -> Result<Option<String>> {
    store.barrier().await?;
    let now = store.time().await?.as_secs();
    let entry = cache.database.begin_read()?.open_table(ENTRIES)?.get_owned(key)?;
    Ok(entry.filter(|entry| entry.value().0 >= now).map(|entry| entry.value().1.into()))
}

mod tests {
    use super::*;
    use crate::cache::{open_three, set, start};
    use crate::cluster::{SECOND, simulate};
    use devts::sim::Fault;

    #[test]
    fn expired_entry_is_hidden_before_it_is_removed() -> Result {
        simulate(async |world, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            stores[0].apply(set("tea", "green", 2)).await?;
            assert_eq!(get(&stores[1], &caches[1], "tea").await?.as_deref(), Some("green"));
            world.sleep(3 * SECOND).await;
            assert_eq!(get(&stores[1], &caches[1], "tea").await?, None);
            assert!(caches[1].stored("tea")?.is_some());
            Ok(())
        })
    }

    #[test]
    fn entries_are_removed_after_the_lease_holder_has_failed_unless_they_were_renewed() -> Result {
        simulate(async |world, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            for (store, cache) in stores.iter().zip(&caches) {
                spawn_expiry(store.clone(), cache.clone());
                world.sleep(SECOND).await; // so the first instance holds the lease
            }
            for command in [set("tea", "green", 2), set("cake", "plain", 2), set("cake", "lemon", 600)] {
                stores[1].apply(command).await?;
            }
            world.apply(&Fault::kill(hosts[0].id()))?;
            world.sleep(30 * SECOND).await;
            for cache in &caches[1..] {
                assert_eq!(cache.stored("tea")?, None);
                assert_eq!(cache.stored("cake")?.as_deref(), Some("lemon"));
            }
            Ok(())
        })
    }
}
