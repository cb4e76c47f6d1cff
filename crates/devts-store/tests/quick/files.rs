//! Tests of `Store` on a real file system.

use crate::directories::{Directory, start};
use devts::Result;
use devts_fixtures::error_chain;
use devts_store::{Store, StoreError, StoreHandle};
use futures_util::future::join;
use std::future::IntoFuture;
use std::sync::mpsc::channel;
use std::time::Duration;

#[test]
fn restart_keeps_the_map_and_versions_keep_increasing() -> Result {
    let directory = Directory::new("store-restart");
    devts::block_on(async {
        let mut last = 0;
        for number in 0..3_u8 {
            let node = start(&directory.0).await?;
            let store = StoreHandle::from(node.clone());
            assert_eq!(store.scan("key/").await?.len(), usize::from(number));
            let version = store.put(format!("key/{number}"), [number]).await?;
            assert!(version > last, "version {version} is not greater than {last}");
            last = version;
            node.stop().await?;
        }
        Ok(())
    })
}

/// Like `Builder::data`, a store waits for the directory lock, so a supervisor can start the next process
/// slightly early.
#[test]
fn second_node_waits_for_the_directory_lock() -> Result {
    let directory = Directory::new("store-twice");
    devts::block_on(async {
        let first = start(&directory.0).await?;
        StoreHandle::from(first.clone()).put("a", "1").await?;
        let stop = async {
            first.sleep(Duration::from_millis(300)).await;
            first.stop().await
        };
        let (second, stopped) = join(start(&directory.0).into_future(), stop).await;
        stopped?;
        let second = second?;
        assert!(StoreHandle::from(second.clone()).get("a").await?.is_some());
        Ok(second.stop().await?)
    })
}

#[test]
fn misuse_and_exceeded_limits_return_specific_errors() -> Result {
    let directory = Directory::new("store-mistakes");
    devts::block_on(async {
        let without = devts::join((), Store::on(devts::rt::directory(&directory.0)?)).await.unwrap_err();
        assert!(error_chain(without).contains("set `expect`"));

        let node = start(&directory.0).await?;
        let second = start(&directory.0).timeout(Duration::from_secs(8)).await.unwrap_err();
        let second = error_chain(second);
        assert!(second.contains("another node uses the directory"), "{second}");

        let store = StoreHandle::from(node.clone());
        let invalid =
            [store.put("\0key", ""), store.put("k".repeat(1025), ""), store.put("k", vec![0; (1 << 20) + 1])];
        for put in invalid {
            assert!(matches!(put.await, Err(StoreError::Invalid { .. })));
        }
        for number in 0..7 {
            store.put(format!("large/{number}"), vec![0; 1 << 20]).await?;
        }
        assert_eq!(store.put("large/7", vec![0; 1 << 20]).await, Err(StoreError::Full));
        store.delete("large/0").await?;
        store.put("large/7", vec![0; 1 << 20]).await?;
        let replace = |number| store.put(format!("large/{number}"), vec![1; 1 << 20]).into_future();
        futures_util::future::try_join_all((1..8).map(replace)).await?;
        // A full map must not prevent leases.
        while store.put(format!("small/{}", node.now().as_nanos()), vec![0; 10_000]).await.is_ok() {}
        let (begun, has_begun) = channel();
        store.lease("job").spawn(async move |_| Ok(begun.send(())?));
        while has_begun.try_recv().is_err() {
            node.sleep(Duration::from_millis(10)).await;
        }
        Ok(node.stop().await?)
    })
}

/// Restoring a copy of the directory would let the node vote twice.
#[test]
fn the_error_for_a_damaged_store_advises_an_empty_directory() -> Result {
    let directory = Directory::new("store-damaged");
    std::fs::create_dir(&directory.0)?;
    for (file, remedy) in
        [("backup", "copy it again"), ("state-1", "Start this node with an empty directory")]
    {
        std::fs::write(directory.0.join(file), "")?;
        let error = error_chain(devts::block_on(async { Ok(start(&directory.0).await.unwrap_err()) })?);
        assert!(error.contains(remedy), "{error}");
    }
    Ok(())
}

#[test]
fn watch_returns_current_entries_and_all_later_changes() -> Result {
    let directory = Directory::new("store-watch");
    devts::block_on(async {
        let node = start(&directory.0).await?;
        let store = StoreHandle::from(node.clone());
        store.put("a/1", "one").await?;
        let (found, mut changes) = store.watch("a/").await?;
        assert_eq!(found.len(), 1);
        let version = store.put("a/2", "two").await?;
        store.put("b/1", "other").await?;
        store.delete("a/1").await?;
        let mut next = async || match changes.next().await {
            Some(devts::FeedItem::Item(change)) => (change.key, change.value.map(|value| value.version)),
            other => panic!("{other:?}"),
        };
        assert_eq!(next().await, ("a/2".into(), Some(version)));
        assert_eq!(next().await, ("a/1".into(), None));
        Ok(node.stop().await?)
    })
}

/// Otherwise a job would stop for good once it had panicked on every node.
#[test]
fn lease_work_restarts_after_a_panic() -> Result {
    let directory = Directory::new("store-panic");
    devts::block_on(async {
        let node = start(&directory.0).await?;
        let (send, fences) = channel();
        StoreHandle::from(node.clone()).lease("job").spawn(async move |lease| {
            send.send(lease.fence())?;
            panic!("injected");
        });
        let mut last = 0;
        for _ in 0..2 {
            let fence = loop {
                match fences.try_recv() {
                    Ok(fence) => break fence,
                    Err(_) => node.sleep(Duration::from_millis(10)).await,
                }
            };
            assert!(fence > last, "fencing token {fence} is not greater than {last}");
            last = fence;
        }
        Ok(node.stop().await?)
    })
}
