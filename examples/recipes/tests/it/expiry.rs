//! Expiry on a disk machine, with deadlines that survive an outage.

use crate::cache::{Cache, CacheStore};
use crate::clock::{Clock, TICK};
use crate::waiters::WasSet;
use devts::Result;
use devts_store::At;
use redb::{ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

/// The deadline and the value of each key.
pub(crate) const ENTRIES: TableDefinition<&str, (u64, &str)> = TableDefinition::new("entries");
pub(crate) const DEADLINES: TableDefinition<(u64, &str), ()> = TableDefinition::new("deadlines");
/// The encoded [`Clock`]. It is part of the state, so snapshots include it.
pub(crate) const CLOCK: TableDefinition<(), &[u8]> = TableDefinition::new("clock");

#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum Command {
    Set { key: String, value: String, ttl_seconds: u32 },
    Expire,
}

/// `apply` calls this for each command.
pub(crate) fn execute(transaction: &WriteTransaction, command: &Command, at: &At) -> Result {
    let clock = advance_clock(transaction, matches!(command, Command::Expire), at)?;
    match command {
        Command::Set { key, value, ttl_seconds } => {
            at.announce(key, || WasSet);
            insert(transaction, key, value, clock.deadline(*ttl_seconds))
        }
        Command::Expire => {
            let mut deadlines = transaction.open_table(DEADLINES)?;
            // A bounded number of rows keeps the command short.
            for _ in 0..1000 {
                let Some(key) = first_due(&deadlines, &clock)? else { break };
                transaction.open_table(ENTRIES)?.remove(&*key)?;
                deadlines.pop_first()?;
            }
            Ok(())
        }
    }
}

fn advance_clock(transaction: &WriteTransaction, is_tick: bool, at: &At) -> Result<Clock> {
    let mut table = transaction.open_table(CLOCK)?;
    let stored = table.get(())?.map(|clock| postcard::from_bytes(clock.value())).transpose()?;
    let mut clock: Clock = stored.unwrap_or_default();
    clock.advance(at, is_tick, transaction.open_table(DEADLINES)?.first()?.is_some());
    table.insert((), &postcard::to_vec(&clock)?[..])?;
    Ok(clock)
}

pub(crate) fn insert(transaction: &WriteTransaction, key: &str, value: &str, deadline: u64) -> Result {
    let mut deadlines = transaction.open_table(DEADLINES)?;
    if let Some(previous) = transaction.open_table(ENTRIES)?.insert(key, (deadline, value))? {
        deadlines.remove((previous.value().0, key))?;
    }
    deadlines.insert((deadline, key), ())?;
    Ok(())
}

fn first_due(
    deadlines: &impl ReadableTable<(u64, &'static str), ()>,
    clock: &Clock,
) -> Result<Option<String>> {
    let first = deadlines.first()?.map(|(first, _)| first);
    Ok(first.filter(|first| clock.is_due(first.value().0)).map(|first| first.value().1.into()))
}

/// Every instance runs this. It does no harm if a former leader submits the command too.
async fn keep_expiring(store: CacheStore, cache: Cache) -> Result {
    loop {
        store.node().sleep(TICK).await;
        let has_deadlines = cache.database.begin_read()?.open_table(DEADLINES)?.first()?.is_some();
        if has_deadlines && store.leader().is_some_and(|leader| leader.is_local) {
            _ = store.apply(Command::Expire).await; // the next tick is the retry
        }
    }
}

mod tests {
    use super::*;
    use crate::cache::{open_three, set, start};
    use crate::cluster::{SECOND, find, simulate};
    use devts::sim::{self, Fault};
    use futures_util::FutureExt;
    use futures_util::future::{join, try_join_all};

    async fn start_expiring(hosts: &[sim::Machine]) -> Result<([Cache; 3], Vec<CacheStore>)> {
        let caches = open_three()?;
        let stores = start(hosts, &caches).await?;
        for (store, cache) in stores.iter().zip(&caches) {
            let expiring = keep_expiring(store.clone(), cache.clone());
            store.node().spawn(async { expiring.await.expect("the cache is readable") });
        }
        Ok((caches, stores))
    }

    #[test]
    fn entry_is_removed_within_a_tick_of_its_deadline_unless_it_was_renewed() -> Result {
        simulate(async |world, hosts| {
            let (caches, stores) = start_expiring(hosts).await?;
            for command in [set("tea", "green", 3), set("cake", "plain", 3), set("cake", "lemon", 600)] {
                stores[1].apply(command).await?;
            }
            world.sleep(3 * SECOND - TICK / 2).await;
            assert!(caches[1].stored("tea")?.is_some());
            world.sleep(2 * TICK).await;
            assert_eq!(caches[1].stored("tea")?, None);
            assert_eq!(caches[1].stored("cake")?.as_deref(), Some("lemon"));
            Ok(())
        })
    }

    #[test]
    fn entry_outlasts_an_outage_that_is_longer_than_its_ttl_and_expires_afterwards() -> Result {
        simulate(async |world, hosts| {
            let (caches, stores) = start_expiring(hosts).await?;
            stores[1].apply(set("tea", "green", 2)).await?;
            for host in hosts {
                world.apply(&Fault::isolate(host.id(), hosts.len()))?;
            }
            world.sleep(60 * SECOND).await;
            world.apply(&Fault::Heal)?;
            stores[1].within(60 * SECOND).apply(Command::Expire).await?;
            world.sleep(4 * SECOND).await;
            assert!(caches[1].stored("tea")?.is_some(), "its owner must have time to renew it");
            world.sleep(15 * SECOND).await;
            assert_eq!(caches[1].stored("tea")?, None);
            Ok(())
        })
    }

    /// The leader stays, so these calls get times from within the outage, which show no gap.
    #[test]
    fn calls_that_wait_for_stalled_disks_do_not_hide_the_outage() -> Result {
        simulate(async |world, hosts| {
            let (caches, stores) = start_expiring(hosts).await?;
            let leader = find(&stores, true);
            stores[leader].apply(set("tea", "green", 3)).await?;
            hosts.iter().for_each(|host| host.disk().set_speed(Some(1500))); // stalls commits for 4 s
            let calls = (1..=2).map(async |number| {
                world.sleep(number as u32 * 3 * SECOND / 2).await;
                stores[(leader + number) % 3].apply(set("cake", "plain", 600)).await
            });
            let recover =
                world.sleep(SECOND).map(|()| hosts.iter().for_each(|host| host.disk().set_speed(None)));
            join(try_join_all(calls), recover).await.0?;
            world.sleep(2 * SECOND).await;
            assert!(caches[leader].stored("tea")?.is_some(), "its owner must have time to renew it");
            Ok(())
        })
    }

    #[test]
    fn next_leader_removes_the_entries() -> Result {
        simulate(async |world, hosts| {
            let (caches, stores) = start_expiring(hosts).await?;
            let leader = find(&stores, true);
            stores[leader].apply(set("tea", "green", 2)).await?;
            world.apply(&Fault::kill(hosts[leader].id()))?;
            let survivor = (leader + 1) % 3;
            stores[survivor].barrier().await?;
            assert!(caches[survivor].stored("tea")?.is_some());
            world.sleep(15 * SECOND).await;
            assert_eq!(caches[survivor].stored("tea")?, None);
            Ok(())
        })
    }
}
