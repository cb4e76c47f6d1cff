//! Tests nodes that are built from closures with `devts::closures::app`.

use crate::common::{ArcRuntime, Fail, Note, ledger, stop, until};
use devts::closures::{Cx, State};
use devts::errors::RequestError;
use devts::{Bytes, Event, NodeHandle};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

on_every_runtime!(
    an_app_handles_events_and_requests,
    an_app_handles_events_by_name,
    an_app_runs_concurrent_turns,
    failed_concurrent_turns_are_counted,
);

#[derive(Serialize, Deserialize, Event)]
#[event("test.add", reply = u64)]
struct Add(u64);

async fn an_app_handles_events_and_requests(runtime: ArcRuntime) {
    let app = devts::closures::app("sum")
        .state(0u64)
        .on(async |mut sum: State<u64>, Add(number): Add, _: Cx| {
            *sum += number;
            *sum
        })
        .on(async |sum: State<u64>, event: Fail, cx: Cx| -> devts::Result<u64> {
            if event.panic {
                cx.request(cx.id(), Add(1)).await?;
            }
            Ok(*sum)
        })
        .join(())
        .runtime(runtime.clone())
        .await
        .unwrap();
    let nodes = ledger(&runtime, app.address()).must_join().await.unwrap();
    let to = app.id();
    assert_eq!(nodes.find_node(|member| member.kind == "sum").map(|member| member.id), Some(to));
    assert_eq!(nodes.request(to, Add(2)).await, Ok(2));
    nodes.emit(Add(3)).await.unwrap();
    until(&runtime, async || nodes.request(to, Fail { panic: false }).await == Ok(5)).await;
    let error = nodes.request(to, Fail { panic: true }).await.unwrap_err();
    assert!(matches!(&error, RequestError::Remote { text, .. } if text.contains("deadlock")), "{error}");
    nodes.stop().await.unwrap();
    app.stop().await.unwrap();
}

async fn an_app_handles_events_by_name(runtime: ArcRuntime) {
    let seen = Arc::new(AtomicU64::new(0));
    let count = seen.clone();
    let app = devts::closures::app("names")
        .state(())
        .on_named("test.note", move |_: State<()>, bytes: Bytes, cx: Cx| {
            let count = count.clone();
            async move {
                assert_ne!(cx.from(), cx.id());
                count.fetch_add(u64::from(bytes[0]), SeqCst);
            }
        })
        .join(())
        .runtime(runtime.clone())
        .await
        .unwrap();
    let node = ledger(&runtime, app.address()).must_join().await.unwrap();
    node.emit(Note(40)).await.unwrap();
    node.send(app.id(), Note(2)).await.unwrap();
    until(&runtime, async || seen.load(SeqCst) == 42).await;
    stop([node]).await;
    app.stop().await.unwrap();
}

/// The three turns wait for each other, so they would deadlock if they ran one at a time.
async fn an_app_runs_concurrent_turns(runtime: ArcRuntime) {
    let arrived = Arc::new(AtomicU64::new(0));
    let app = devts::closures::app("meeting")
        .state(arrived)
        .on({
            let runtime = runtime.clone();
            move |arrived: State<Arc<AtomicU64>>, Add(number): Add, _: Cx| {
                let runtime = runtime.clone();
                async move {
                    arrived.fetch_add(number, SeqCst);
                    until(&runtime, async || arrived.load(SeqCst) >= 3).await;
                    arrived.load(SeqCst)
                }
            }
        })
        .concurrent(3)
        .join(())
        .runtime(runtime.clone())
        .await
        .unwrap();
    let request = |node: &NodeHandle<_>| {
        let node = node.clone();
        async move { node.request(node.id(), Add(1)).await.unwrap() }
    };
    assert_eq!(join_all((0..3).map(|_| request(&app))).await, [3, 3, 3]);
    app.stop().await.unwrap();
}

async fn failed_concurrent_turns_are_counted(runtime: ArcRuntime) {
    let fail = async |_: State<()>, _: Fail, _: Cx| -> devts::Result<u64> { Err(devts::Error::msg("no")) };
    let app = devts::closures::app("failing")
        .state(())
        .on(fail)
        .concurrent(2)
        .join(())
        .runtime(runtime)
        .await
        .unwrap();
    app.request(app.id(), Fail { panic: false }).await.unwrap_err();
    assert_eq!(app.counted().failed, 1);
    app.stop().await.unwrap();
}
