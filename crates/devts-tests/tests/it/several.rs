//! Several nodes in one program.

use crate::common::{ArcRuntime, Ledger, ledger, stop, until};
use devts::{Context, Node, NodeHandle, run_until};
use std::future::ready;
use std::sync::{Arc, Mutex};

on_every_runtime!(all_nodes_of_a_program_leave_in_order, all_nodes_of_a_program_stop_with_the_first_one,);

/// Notes its name when it stops.
struct Part(&'static str, Arc<Mutex<Vec<&'static str>>>);

#[devts::node("part")]
impl Node for Part {
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.1.lock().unwrap().push(self.0);
    }
}

type Stopped = Arc<Mutex<Vec<&'static str>>>;

/// Two nodes of a program, one of another program, and the names of those that have stopped.
async fn program(runtime: &ArcRuntime) -> ([NodeHandle<Part>; 2], NodeHandle<Ledger>, Stopped) {
    let (other, stopped) = (ledger(runtime, ()).await.unwrap(), Stopped::default());
    let part = |name| devts::join(other.address(), Part(name, stopped.clone())).runtime(runtime.clone());
    let parts = [part("first").must_join().await.unwrap(), part("second").must_join().await.unwrap()];
    until(runtime, async || other.view().len() == 3).await;
    (parts, other, stopped)
}

async fn all_nodes_of_a_program_leave_in_order(runtime: ArcRuntime) {
    let ([first, second], other, stopped) = program(&runtime).await;
    run_until(ready(()), [&second, &first]).await.unwrap();
    assert_eq!(*stopped.lock().unwrap(), ["second", "first"]);
    let ends = async || {
        let mut changes = other.with(|ledger, _| ledger.peers.clone()).await.unwrap();
        changes.retain(|change| change != "Joined" && change != "Updated");
        changes
    };
    until(&runtime, async || ends().await.len() == 2).await;
    assert_eq!(ends().await, ["Left", "Left"]);
    stop([other]).await;
}

async fn all_nodes_of_a_program_stop_with_the_first_one(runtime: ArcRuntime) {
    let ([first, second], other, stopped) = program(&runtime).await;
    _ = first.with(|_, _| panic!("on purpose")).await;
    let error = run_until(std::future::pending::<()>(), [&second, &first]).await.unwrap_err();
    assert!(error.to_string().contains("on purpose"), "{error}");
    assert_eq!(*stopped.lock().unwrap(), ["second"]);
    stop([other]).await;
}
