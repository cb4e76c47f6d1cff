//! Waking only the tasks that wait for one key of a disk machine.

use crate::cache::{Cache, CacheStore};
use devts::{Event, Result};
use std::time::Duration;

/// `apply` announces this for each key that it sets.
#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event("cache.was-set")]
pub(crate) struct WasSet;

async fn wait_for(store: &CacheStore, cache: &Cache, key: &str) -> Result<String> {
    loop {
        let (_, mut changes) = store.subscribe::<WasSet, _>(key, |_| ()).await?;
        if let Some(value) = cache.stored(key)? {
            return Ok(value);
        }
        // The feed is silent on a node that is cut off. After the timeout, `subscribe` reports that.
        _ = store.node().with_timeout(Duration::from_secs(10), changes.next()).await;
    }
}

mod tests {
    use super::*;
    use crate::cache::{open_three, set, start};
    use crate::cluster::{SECOND, simulate};
    use devts::sim::Fault;
    use futures_util::FutureExt;
    use futures_util::future::join;

    #[test]
    fn command_on_another_instance_wakes_the_waiter() -> Result {
        simulate(async |world, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            let started = world.now();
            let write = world.sleep(SECOND).then(|()| stores[0].apply(set("tea", "green", 60)));
            let (value, written) = join(wait_for(&stores[1], &caches[1], "tea"), write).await;
            written?;
            assert_eq!(value?, "green");
            assert!(world.now() - started < 2 * SECOND, "the timeout has woken the waiter");
            Ok(())
        })
    }

    #[test]
    fn waiter_on_a_node_that_is_cut_off_gets_an_error() -> Result {
        simulate(async |world, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            let cut = world.sleep(SECOND).map(|()| world.apply(&Fault::isolate(hosts[1].id(), hosts.len())));
            let (value, cut) = join(wait_for(&stores[1], &caches[1], "tea"), cut).await;
            cut?;
            assert!(value.is_err());
            Ok(())
        })
    }
}
