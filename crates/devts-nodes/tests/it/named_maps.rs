//! A `Kv` that is joined under a name shares nothing with the other maps of its cluster.

use devts::errors::{ChannelError, RequestError};
use devts::sim::World;
use devts::{Node, Result};
use devts_fixtures::{SECOND, try_with_world};
use devts_nodes::{Kv, KvHandle, KvInfo, RemoteKv, Written};

/// Counts the events that every `Kv` of 0.1.0 would apply.
#[derive(Default)]
struct Listener(u32);

#[devts::node("listener")]
impl Node for Listener {
    #[on]
    fn written(&mut self, _: Written) {
        self.0 += 1;
    }
}

/// Runs a test with two replicas each of the unnamed map, `carts` and `flags`, in this order.
fn run(test: impl AsyncFnOnce(&World, Vec<KvHandle>) -> Result) {
    try_with_world(1, async |world| {
        let mut maps: Vec<KvHandle> = Vec::new();
        for name in [None, Some("carts"), Some("flags")].into_iter().flat_map(|name| [name; 2]) {
            let seeds: Vec<_> = maps.first().map(|first| first.node().address()).into_iter().collect();
            let machine = world.machine(&format!("m{}", maps.len()));
            let joining = devts::join(seeds, Kv::default()).runtime(machine).data("kv");
            maps.push(if let Some(name) = name { joining.name(name) } else { joining }.await?.into());
        }
        world.sleep(SECOND).await;
        test(world, maps).await
    });
}

#[test]
fn writes_reach_only_the_replicas_of_their_map() {
    run(async |world, maps| {
        for (number, writer) in maps.iter().step_by(2).enumerate() {
            writer.put(number.to_string(), "v").everywhere().await?;
            assert!(maps[2 * number + 1].get(&number.to_string()).await?.is_some());
        }
        world.sleep(SECOND).await;
        for (number, map) in maps.iter().enumerate() {
            assert_eq!(map.scan("").await?, [((number / 2).to_string(), "v".into())]);
        }
        Ok(())
    });
}

#[test]
fn named_map_expires_its_keys_without_waiting_for_other_maps_or_emitting_their_event() {
    run(async |world, maps| {
        let seed = maps[0].node().address();
        let listener = devts::join(seed, Listener::default()).runtime(world.machine("listener")).await?;
        maps[4].put("k", "v").ttl(SECOND).await?;
        world.sleep(2 * SECOND).await;
        assert_eq!(maps[5].get("k").await?, None);
        assert_eq!(listener.with(|listener, _| listener.0).await?, 0);
        Ok(())
    });
}

#[test]
fn remote_client_reaches_the_named_map_and_never_another() {
    run(async |_, maps| {
        let unnamed = maps[0].node();
        let client = RemoteKv::new(maps[1].node(), unnamed.id());
        let carts = client.clone().named("carts");
        carts.put("k", "v").await?;
        assert_eq!(carts.get("k").await?, Some("v".into()));
        let missing = client.clone().named("missing");
        assert!(matches!(missing.put("k", "v").await, Err(RequestError::NoHandler { .. })));
        assert!(matches!(missing.watch("").await, Err(ChannelError::NoHandler { .. })));
        assert_eq!(client.get("k").await?, None);
        Ok(())
    });
}

#[test]
fn digests_of_all_maps_are_readable_and_cause_no_membership_change() {
    run(async |world, maps| {
        let observer = maps[0].node();
        let version = observer.view().version();
        maps[0].put("a", "v").await?;
        maps[2].put_all([("a", "v"), ("b", "v")]).await?;
        world.sleep(2 * SECOND).await;
        let view = observer.view();
        for (map, entries) in maps.iter().zip([1, 1, 2, 2, 0, 0]) {
            let expected = KvInfo { entries, digest: map.node().with(|kv, _| kv.store().digest()).await? };
            let member = view.member(map.node().id()).unwrap();
            assert_eq!((member.status(), member.info()), (Ok(Some(expected)), Ok(expected)));
        }
        assert_eq!(view.version(), version);
        Ok(())
    });
}
