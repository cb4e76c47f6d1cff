//! A `Kv` responds to the request with which 0.1.6 confirms a write by its key.

use devts::Event;
use devts_fixtures::nodes::Quiet;
use devts_fixtures::try_with_world;
use devts_nodes::{Kv, KvHandle, Version};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
struct Has {
    key: String,
    version: Version,
}

#[test]
fn requests_of_0_1_6_confirm_only_applied_writes() {
    try_with_world(1, async |world| {
        let node = devts::join((), Kv::default()).runtime(world.machine("a")).await?;
        let old = devts::join(node.address(), Quiet).runtime(world.machine("b")).await?;
        world.sleep(Duration::from_secs(1)).await;
        KvHandle::from(node.clone()).put("k", "v").await?;
        let version = node.with(|kv, _| kv.store().entry("k").unwrap().version).await?;
        for (key, is_applied) in [("k", true), ("other", false)] {
            let response = old.request(node.id(), Has { key: key.into(), version });
            assert_eq!(response.await, Ok(is_applied));
        }
        Ok(())
    });
}
