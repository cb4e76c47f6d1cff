//! Tests of remote writes to a `Kv` whose outgoing buffer is full, in virtual time.

use devts::errors::RequestError;
use devts::{Config, NodeHandle, Result};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::{SECOND, try_with_world};
use devts_nodes::{Kv, KvHandle, RemoteKv};
use futures_util::future::{join, try_join_all};
use std::sync::Arc;

/// Runs a test with a guest whose requests time out after a second. The second `Kv` node is blocked for three
/// seconds, which fills the outgoing buffer of the first.
fn with_full_buffer<F: Future<Output = Result>>(test: impl Fn(RemoteKv, KvHandle) -> F) {
    try_with_world(1, async |world| {
        let [one, two, three] = ["n1", "n2", "n3"].map(|name| Arc::new(world.machine(name)));
        let mut config = Config::lan();
        config.request_timeout = SECOND;
        config.outgoing = 64 << 10;
        config.engine.history = 1 << 20;
        config.engine.receive_window = 128 << 10;
        let first = devts::join((), Kv::default()).config(config.clone()).runtime(one).await?;
        let second = devts::join(first.address(), Kv::default()).config(config.clone()).runtime(two).await?;
        let guest = devts::join(first.address(), Quiet).config(config).runtime(three).guest().await?;
        let busy = second.call(|_, cx| Box::pin(cx.sleep(3 * SECOND)));
        let run = async {
            fill(&first).await?;
            test(RemoteKv::new(&guest, first.id()), first.clone().into()).await
        };
        let (busy, ran) = join(busy, run).await;
        busy?;
        ran
    });
}

/// Writes until the outgoing buffer stays full.
async fn fill(node: &NodeHandle<Kv>) -> Result {
    let mut refused = 0;
    while refused < 3 {
        match node.with(|kv, cx| kv.put("filling", vec![0; 64 << 10], cx)).await? {
            Ok(()) => refused = 0,
            Err(_) => {
                refused += 1;
                node.sleep(SECOND / 10).await;
            }
        }
    }
    // The space that is too small for such a value can still take a write of the test.
    for len in [1024, 0] {
        while node.with(move |kv, cx| kv.put("f", vec![0; len], cx)).await?.is_ok() {}
    }
    Ok(())
}

#[test]
fn timed_out_put_does_not_undo_a_later_delete() {
    with_full_buffer(async |remote, kv| {
        let put = remote.put("k", "old").await;
        assert!(matches!(put, Err(RequestError::Timeout { .. })), "{put:?}");
        while remote.delete("k").await.is_err() {}
        kv.node().sleep(10 * SECOND).await;
        assert_eq!(kv.get("k").await?, None);
        Ok(())
    });
}

#[test]
fn queued_puts_of_one_client_keep_their_order() {
    with_full_buffer(async |remote, kv| {
        kv.node().sleep(5 * SECOND / 2).await; // so that the buffer drains before the puts time out
        let puts =
            (0..100_u8).map(|number| remote.put("k", vec![number; 1 + 1000 * usize::from(number % 7)]));
        try_join_all(puts).await?;
        assert_eq!(kv.get("k").await?.map(|value| value[0]), Some(99));
        Ok(())
    });
}
