//! Waking only the tasks that wait for one key of a disk machine.

use crate::cache::Cache;
use devts::Result;
use event_listener::Event;
use std::hash::{DefaultHasher, Hash, Hasher};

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

    /// `apply` calls this for each changed key, after its commit.
    pub(crate) fn wake(&self, key: &str) {
        self.event(key).notify(usize::MAX);
    }

    /// `install` calls this after its commit, because a snapshot can change any key.
    pub(crate) fn wake_all(&self) {
        self.0.iter().for_each(|event| _ = event.notify(usize::MAX));
    }
}

async fn wait_for(cache: &Cache, key: &str) -> Result<String> {
    loop {
        let changed = cache.waiters.event(key).listen(); // before the read, so that no change is missed
        if let Some(value) = cache.stored(key)? {
            return Ok(value);
        }
        changed.await;
    }
}

mod tests {
    use super::*;
    use crate::cache::{open_three, set, start};
    use crate::cluster::simulate;
    use devts_store::DiskMachine;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[test]
    fn command_on_another_instance_wakes_only_the_waiters_of_its_key() -> Result {
        simulate(async |_, hosts| {
            let caches = open_three()?;
            let stores = start(hosts, &caches).await?;
            let other_key = caches[1].waiters.event("cake").listen();
            let mut waiting = pin!(wait_for(&caches[1], "tea"));
            assert!(waiting.as_mut().now_or_never().is_none());
            stores[0].apply(set("tea", "green", 60)).await?;
            assert_eq!(waiting.await?, "green");
            assert!(other_key.now_or_never().is_none());
            Ok(())
        })
    }

    #[test]
    fn snapshot_wakes_the_waiters() -> Result {
        let [mut donor, receiver, _] = open_three()?;
        let mut waiting = pin!(wait_for(&receiver, "tea"));
        assert!(waiting.as_mut().now_or_never().is_none());
        donor.apply(vec![(set("tea", "green", 60), devts_store::At::new(1, Default::default()))], b"1")?;
        receiver.clone().install(donor.snapshot()?, b"1")?;
        assert_eq!(waiting.now_or_never().transpose()?.as_deref(), Some("green"));
        Ok(())
    }
}
