//! Waking only the tasks that wait for one key of a disk machine.

use crate::cache::Cache;
use crate::expiry::get;
use devts::Result;
use devts_store::{OnDisk, StoreHandle};
use event_listener::Event;
use futures_util::future::select;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::time::Duration;

/// Keys share a fixed number of events, so a waiter that gives up leaves nothing behind.
pub(crate) struct Waiters(Vec<Event>);

impl Waiters {
    pub(crate) fn new() -> Waiters {
        Waiters((0..4096).map(|_| Event::new()).collect())
    }

    fn event(&self, key: &str) -> &Event {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        &self.0[hasher.finish() as usize % self.0.len()]
    }

    /// `apply` calls this for each key that it has set, after its commit.
    pub(crate) fn wake(&self, key: &str) {
        self.event(key).notify(usize::MAX);
    }

    /// `install` calls this after its commit, because a snapshot can change any key.
    pub(crate) fn wake_all(&self) {
        self.0.iter().for_each(|event| _ = event.notify(usize::MAX));
    }
}

async fn wait_for(store: &StoreHandle<OnDisk<Cache>>, cache: &Cache, key: &str) -> Result<String> {
    loop {
        let changed = cache.waiters.event(key).listen(); // before the read, so that no change is missed
        if let Some(value) = get(store, cache, key).await? {
            return Ok(value);
        }
        // Nothing wakes a waiter on a node that is cut off. After the timeout, its read reports that.
        select(changed, pin!(store.node().sleep(Duration::from_secs(10)))).await;
    }
}

mod tests {
    use super::*;
    use crate::cache::{open_three, set, start};
    use crate::cluster::{SECOND, simulate};
    use devts::sim::Fault;
    use devts_store::DiskMachine;
    use futures_util::FutureExt;
    use futures_util::future::join;

    #[test]
    fn command_on_another_instance_wakes_only_the_waiters_of_its_key() -> Result {
        simulate(async |world, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            let other_key = caches[1].waiters.event("cake").listen();
            let started = world.now();
            let write = world.sleep(SECOND).then(|()| stores[0].apply(set("tea", "green", 60)));
            let (value, written) = join(wait_for(&stores[1], &caches[1], "tea"), write).await;
            written?;
            assert_eq!(value?, "green");
            assert!(world.now() - started < 2 * SECOND, "the timeout has woken the waiter");
            assert!(other_key.now_or_never().is_none());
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

    #[test]
    fn snapshot_wakes_the_waiters() -> Result {
        let [mut donor, mut receiver, _] = open_three()?;
        let changed = receiver.waiters.event("tea").listen();
        receiver.install(donor.snapshot()?, b"position")?;
        assert!(changed.now_or_never().is_some());
        Ok(())
    }
}
