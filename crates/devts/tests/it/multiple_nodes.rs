//! Tests running several nodes in one process.

use crate::common::{ArcRuntime, Ledger, ledger, stop, until};
use devts::{Context, Node, NodeHandle, run_until};
use std::future::ready;
use std::sync::{Arc, Mutex};

on_every_runtime!(run_until_stops_nodes_in_the_given_order, run_until_stops_all_nodes_when_one_fails,);

/// A node that records its name when it stops.
pub(crate) struct Part(pub(crate) &'static str, pub(crate) Stopped);

#[devts::node("part")]
impl Node for Part {
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.1.lock().unwrap().push(self.0);
    }
}

type Stopped = Arc<Mutex<Vec<&'static str>>>;

/// Starts two nodes that are stopped together and one independent node. Also returns the list in which the
/// two record their stop.
async fn start_nodes(runtime: &ArcRuntime) -> ([NodeHandle<Part>; 2], NodeHandle<Ledger>, Stopped) {
    let other = ledger(runtime, ()).await.unwrap();
    let stopped = Stopped::default();
    let part = |name| devts::join(other.address(), Part(name, stopped.clone())).runtime(runtime.clone());
    let parts = [part("first").must_join().await.unwrap(), part("second").must_join().await.unwrap()];
    until(runtime, async || other.view().len() == 3).await;
    (parts, other, stopped)
}

async fn run_until_stops_nodes_in_the_given_order(runtime: ArcRuntime) {
    let ([first, second], other, stopped) = start_nodes(&runtime).await;
    run_until(ready(()), [&second, &first]).await.unwrap();
    assert_eq!(*stopped.lock().unwrap(), ["second", "first"]);
    let departures = async || {
        let mut changes = other.with(|ledger, _| ledger.peers.clone()).await.unwrap();
        changes.retain(|change| change != "Joined" && change != "Updated");
        changes
    };
    until(&runtime, async || departures().await.len() == 2).await;
    assert_eq!(departures().await, ["Left", "Left"]);
    stop([other]).await;
}

async fn run_until_stops_all_nodes_when_one_fails(runtime: ArcRuntime) {
    let ([first, second], other, stopped) = start_nodes(&runtime).await;
    _ = first.with(|_, _| panic!("on purpose")).await;
    let error = run_until(std::future::pending::<()>(), [&second, &first]).await.unwrap_err();
    assert!(error.to_string().contains("on purpose"), "{error}");
    assert_eq!(*stopped.lock().unwrap(), ["second"]);
    stop([other]).await;
}
