//! Tests of `toolkit::SharedState`.

use devts::errors::TurnError;
use devts::toolkit::{SharedReader, SharedState};
use devts::{Node, NodeHandle, Result};
use devts_fixtures::SECOND;
use futures_util::FutureExt;
use futures_util::future::join;
use std::panic::AssertUnwindSafe;

#[derive(Default)]
struct Pair {
    left: SharedState<u64>,
    right: SharedState<u64>,
}

#[devts::node("pair")]
impl Node for Pair {}

fn with_pair(test: impl AsyncFnOnce(NodeHandle<Pair>, SharedReader<u64>) -> Result) {
    let outcome = devts::sim::block_on(1, async |runtime| {
        let node = devts::join((), Pair::default()).runtime(runtime).await?;
        let left = node.reader(|pair| &mut pair.left);
        node.sleep(SECOND).await;
        test(node, left).await
    });
    outcome.unwrap();
}

/// Runs a turn that sets `left` to 1, and a second later to 2.
async fn change_slowly(node: &NodeHandle<Pair>) {
    let changed = node.call(|pair, cx| {
        Box::pin(async move {
            *pair.left = 1;
            cx.sleep(SECOND).await;
            *pair.left = 2;
        })
    });
    changed.await.unwrap();
}

#[test]
fn read_needs_no_turn_while_the_value_is_unchanged() {
    with_pair(async |node, left| {
        let busy = node.call(|_, cx| Box::pin(cx.sleep(SECOND)));
        let read = async {
            node.sleep(SECOND / 2).await;
            left.read(|left| *left).now_or_never()
        };
        assert_eq!(join(busy, read).await.1, Some(Ok(0)));
        Ok(())
    });
}

#[test]
fn read_waits_for_a_turn_that_changes_the_value() {
    with_pair(async |node, left| {
        let read = async {
            node.sleep(SECOND / 2).await;
            left.lookup("key", |left, key, _| format!("{key} {left}")).await
        };
        assert_eq!(join(change_slowly(&node), read).await.1?, "key 2");
        Ok(())
    });
}

#[test]
fn readers_follow_their_own_field_when_fields_are_swapped_or_replaced() {
    with_pair(async |node, left| {
        let readers = [left, node.reader(|pair| &mut pair.right), node.reader(|pair| &mut pair.left)];
        let changes: [(fn(&mut Pair), _); 5] = [
            (|pair| *pair.left = 1, [1, 0, 1]),
            (|pair| std::mem::swap(&mut pair.left, &mut pair.right), [0, 1, 0]),
            (|pair| std::mem::swap(&mut pair.left, &mut pair.right), [1, 0, 1]),
            (|pair| pair.right = SharedState::new(7), [1, 7, 1]),
            (|pair| *pair.left = 2, [2, 7, 2]),
        ];
        for (change, expected) in changes {
            node.with(move |pair, _| change(pair)).await?;
            for (reader, expected) in readers.iter().zip(expected) {
                assert_eq!(reader.read(|value| *value).await?, expected);
            }
        }
        Ok(())
    });
}

#[test]
fn read_fails_in_a_turn_and_after_the_stop() {
    with_pair(async |node, left| {
        let reader = left.clone();
        let in_turn = node.call(move |_, _| Box::pin(async move { reader.read(|left| *left).await }));
        assert_eq!(in_turn.await?, Err(TurnError::Deadlock));
        node.stop().await?;
        assert_eq!(left.read(|left| *left).await, Err(TurnError::Stopped));
        Ok(())
    });
}

#[test]
fn panic_of_a_read_that_runs_as_a_turn_reaches_only_the_caller() {
    with_pair(async |node, left| {
        let read = async {
            node.sleep(SECOND / 2).await;
            AssertUnwindSafe(left.read(|left| assert_eq!(*left, 0, "on purpose"))).catch_unwind().await
        };
        assert!(join(change_slowly(&node), read).await.1.is_err());
        assert_eq!(left.read(|left| *left).await?, 2);
        Ok(node.stop().await?)
    });
}
