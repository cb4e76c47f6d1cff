//! Tests `emit`: delivery, ordering and errors.

use crate::common::{ArcRuntime, Ledger, Note, ledgers, life, stop, until};
use devts::errors::EmitError;
use devts::handlers::{Events, Rejected};
use devts::{Bytes, Context, Event, Node};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

on_every_runtime!(
    every_node_gets_all_events_once_and_in_order,
    include_self_delivers_to_the_emitter_too,
    events_of_all_sizes_arrive_unchanged,
    an_event_above_the_size_limit_is_returned,
    an_event_without_a_handler_is_reported_once,
    an_undecodable_event_is_reported_and_later_ones_arrive,
    conflicting_event_schema_is_reported_and_other_events_still_arrive,
    a_failing_handler_is_reported_to_its_own_node,
);

in_virtual_time!(emit_returns_full_in_a_turn_and_waits_elsewhere);

const MANY: u64 = 2000;

/// A generic event must compile with no bounds on `T` other than serde's.
#[derive(Serialize, Deserialize, Event)]
#[event("test.held", reply = T)]
#[expect(dead_code, reason = "a compile-only test")]
struct Held<T> {
    value: T,
}

#[allow(dead_code, reason = "a compile-only test")]
/// A node may choose its `#[snapshot]` method with `#[cfg]`.
mod conditional_snapshot {
    use devts::Node;

    struct Conditional;

    #[devts::node("conditional")]
    impl Node for Conditional {
        #[cfg(test)]
        #[snapshot]
        fn one(&self) -> u8 {
            1
        }
        #[cfg(not(test))]
        #[snapshot]
        fn other(&self) -> u16 {
            2
        }
        #[restore]
        fn restore(&mut self, _: u8) {}
    }
}

async fn every_node_gets_all_events_once_and_in_order(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 3).await;
    let emit_all = async |node: &devts::NodeHandle<Ledger>| {
        for number in 0..MANY {
            node.emit(Note(number)).await.unwrap();
        }
    };
    join_all(nodes.iter().map(emit_all)).await;
    let wanted: Vec<u64> = (0..MANY).collect();
    for node in &nodes {
        until(&runtime, async || node.with(|ledger, _| ledger.total()).await.unwrap() == 2 * MANY as usize)
            .await;
        for other in nodes.iter().filter(|other| other.id() != node.id()) {
            let origin = life(other);
            assert_eq!(node.with(move |ledger, _| ledger.of(origin)).await.unwrap(), wanted);
        }
    }
    stop(nodes).await;
}

async fn include_self_delivers_to_the_emitter_too(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    for number in 0..100 {
        nodes[0].emit(Note(number)).include_self().await.unwrap();
    }
    let origin = life(&nodes[0]);
    for node in &nodes {
        until(&runtime, async || node.with(move |ledger, _| ledger.of(origin).len()).await.unwrap() == 100)
            .await;
    }
    stop(nodes).await;
}

#[derive(Clone, PartialEq, Serialize, Deserialize, Event)]
#[event("test.blob")]
struct Blob(Bytes);

#[derive(Default)]
struct Sizes(Vec<usize>);

#[devts::node("sizes")]
impl Node for Sizes {
    #[on]
    fn blob(&mut self, Blob(bytes): Blob) {
        assert!(bytes.iter().all(|byte| *byte == (bytes.len() % 251) as u8));
        self.0.push(bytes.len());
    }
}

fn blob(len: usize) -> Blob {
    Blob(vec![(len % 251) as u8; len].into())
}

async fn events_of_all_sizes_arrive_unchanged(runtime: ArcRuntime) {
    let first = devts::join((), Sizes::default()).runtime(runtime.clone()).await.unwrap();
    let second =
        devts::join(first.address(), Sizes::default()).runtime(runtime.clone()).must_join().await.unwrap();
    let sizes = [0, 1, 100, 65_000, 65_472, 65_536, 1 << 20, 7, 3 << 20, 0];
    for size in sizes {
        second.emit(blob(size)).await.unwrap();
    }
    until(&runtime, async || first.with(|node, _| node.0.len()).await.unwrap() == sizes.len()).await;
    assert_eq!(first.with(|node, _| node.0.clone()).await.unwrap(), sizes);
    stop([second, first]).await;
}

async fn emit_returns_full_in_a_turn_and_waits_elsewhere(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let (accepted, refused) = nodes[0]
        .with(|_, cx| {
            let mut accepted = 0;
            loop {
                match cx.emit(blob(65_000)) {
                    Ok(()) => accepted += 1,
                    Err(error) => break (accepted, error),
                }
            }
        })
        .await
        .unwrap();
    assert!(matches!(refused, EmitError::Full(_)) && refused.is_retryable());
    assert!((32..64).contains(&accepted), "{accepted} x 65 kB is about 2 MiB");
    assert!(refused.into_event() == blob(65_000));
    // A single node needs no acknowledgements, so the buffer drains as soon as the driver runs.
    nodes[0].emit(blob(65_000)).await.unwrap();
    stop(nodes).await;
}

async fn an_event_above_the_size_limit_is_returned(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 1).await;
    let error = nodes[0].emit(blob(17 << 20)).await.unwrap_err();
    assert!(matches!(error, EmitError::TooLarge { max: 16_777_216, .. }), "{error}");
    assert!(error.into_event() == blob(17 << 20));
    stop(nodes).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.unhandled")]
struct Unhandled;

async fn an_event_without_a_handler_is_reported_once(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    for _ in 0..10 {
        nodes[0].emit(Unhandled).await.unwrap();
    }
    nodes[0].emit(Note(1)).await.unwrap();
    until(&runtime, async || nodes[1].with(|ledger, _| ledger.total()).await.unwrap() == 1).await;
    let rejected = nodes[1].with(|ledger, _| ledger.rejected.clone()).await.unwrap();
    assert!(rejected.len() == 1 && rejected[0].contains("test.unhandled"), "{rejected:?}");
    assert_eq!(nodes[1].counted().unknown, 10);
    stop(nodes).await;
}

/// An event that only deserializes if its number is even.
#[derive(Serialize, Deserialize, Event)]
#[event("test.even")]
#[serde(try_from = "u64")]
struct Even(u64);

impl TryFrom<u64> for Even {
    type Error = &'static str;

    fn try_from(number: u64) -> Result<Even, Self::Error> {
        if number.is_multiple_of(2) { Ok(Even(number)) } else { Err("odd") }
    }
}

#[derive(Default)]
struct EvenOnly {
    handled: Vec<u64>,
    rejected: Vec<String>,
}

#[devts::node("even-only")]
impl Node for EvenOnly {
    #[on]
    fn even(&mut self, event: Even) {
        self.handled.push(event.0);
    }

    async fn rejected(&mut self, rejected: Rejected, _cx: &mut Context<Self>) {
        self.rejected.push(rejected.to_string());
    }
}

async fn an_undecodable_event_is_reported_and_later_ones_arrive(runtime: ArcRuntime) {
    let one = devts::join((), EvenOnly::default()).runtime(runtime.clone()).await.unwrap();
    let two =
        devts::join(one.address(), EvenOnly::default()).runtime(runtime.clone()).must_join().await.unwrap();
    for number in [2, 3, 4] {
        one.emit(Even(number)).await.unwrap();
    }
    until(&runtime, async || two.with(|node, _| node.handled.len()).await.unwrap() == 2).await;
    let (handled, rejected) =
        two.with(|node, _| (node.handled.clone(), node.rejected.clone())).await.unwrap();
    assert_eq!(handled, [2, 4]);
    assert!(rejected.len() == 1 && rejected[0].contains("test.even"), "{rejected:?}");
    for node in [two, one] {
        node.stop().await.unwrap();
    }
}

/// A conflicting schema for `test.note`.
#[derive(Serialize, Deserialize, Event)]
#[event("test.note")]
struct OtherNote(String);

struct OtherDefinition;

impl Node for OtherDefinition {
    fn kind() -> &'static str {
        "other-definition"
    }
    fn events(_: &mut Events<Self>) {}
    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        Ok(cx.emit(OtherNote("x".into()))?)
    }
}

async fn conflicting_event_schema_is_reported_and_other_events_still_arrive(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let other =
        devts::join(nodes[0].address(), OtherDefinition).runtime(runtime.clone()).must_join().await.unwrap();
    for node in &nodes {
        until(&runtime, async || {
            let peers = node.with(|ledger, _| ledger.peers.clone()).await.unwrap();
            peers.iter().any(|peer| peer == "Incompatible")
        })
        .await;
    }
    nodes[0].emit(Note(5)).await.unwrap();
    until(&runtime, async || nodes[1].with(|ledger, _| ledger.total()).await.unwrap() == 1).await;
    assert_eq!(nodes[1].with(|ledger, _| ledger.rejected.len()).await.unwrap(), 0);
    other.stop().await.unwrap();
    stop(nodes).await;
}

async fn a_failing_handler_is_reported_to_its_own_node(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    nodes[0].emit(crate::common::Fail { panic: false }).await.unwrap();
    nodes[0].emit(crate::common::Fail { panic: true }).await.unwrap();
    nodes[0].emit(Note(1)).await.unwrap();
    until(&runtime, async || nodes[1].with(|ledger, _| ledger.total()).await.unwrap() == 1).await;
    let rejected = nodes[1].with(|ledger, _| ledger.rejected.clone()).await.unwrap();
    assert!(
        rejected[0].contains("failed on purpose") && rejected[1].contains("panicked: on purpose"),
        "{rejected:?}"
    );
    stop(nodes).await;
}

#[test]
fn stateless_joiner_only_receives_events_emitted_after_its_join() {
    crate::common::smol(|runtime| {
        Box::pin(async move {
            let first = devts::join((), Sizes::default()).runtime(runtime.clone()).await.unwrap();
            first.emit(blob(1)).await.unwrap();
            let late = devts::join(first.address(), Sizes::default())
                .runtime(runtime.clone())
                .must_join()
                .await
                .unwrap();
            first.emit(blob(2)).await.unwrap();
            until(&runtime, async || late.with(|node, _| node.0.len()).await.unwrap() == 1).await;
            assert_eq!(late.with(|node, _| node.0.clone()).await.unwrap(), [2]);
            stop([late, first]).await;
        })
    });
}
