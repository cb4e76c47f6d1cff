//! A `Kv` responds to the request with which 0.1.5 confirms a write by its key.

use devts::sim::World;
use devts::{Event, Node, Result};
use devts_nodes::{Kv, KvHandle, Version};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("kv.has", codec = "cbor", reply = bool)]
struct Has {
    key: String,
    version: Version,
}

struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

#[test]
fn requests_of_0_1_5_confirm_only_applied_writes() {
    let world = World::new(1);
    let ran = world.block_on(async {
        let node = devts::join((), Kv::default()).runtime(world.machine("a")).await?;
        let old = devts::join(node.address(), Quiet).runtime(world.machine("b")).await?;
        world.sleep(Duration::from_secs(1)).await;
        KvHandle::from(node.clone()).put("k", "v").await?;
        let version = node.with(|kv, _| kv.store().entry("k").unwrap().version).await?;
        for (key, is_applied) in [("k", true), ("other", false)] {
            let response = old.request(node.id(), Has { key: key.into(), version });
            assert_eq!(response.await, Ok(is_applied));
        }
        Result::Ok(())
    });
    ran.unwrap().unwrap();
}
