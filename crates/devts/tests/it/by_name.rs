//! Tests the handler with which `devts watch` receives events of any type.

use crate::common::{ArcRuntime, Note, ledger, stop, until};
use devts::__private::handle_by_name;
use devts::Node;
use std::sync::{Arc, Mutex};

on_every_runtime!(events_and_messages_are_handled_by_name,);

struct Watcher;

#[devts::node("watcher")]
impl Node for Watcher {}

async fn events_and_messages_are_handled_by_name(runtime: ArcRuntime) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = seen.clone();
    let mut builder = devts::join((), Watcher).runtime(runtime.clone());
    handle_by_name(&mut builder, "test.note".into(), move |from, _, bytes| {
        record.lock().unwrap().push((from, bytes[0]));
    });
    let watcher = builder.await.unwrap();
    let node = ledger(&runtime, watcher.address()).must_join().await.unwrap();
    node.emit(Note(40)).await.unwrap();
    node.send(watcher.id(), Note(2)).await.unwrap();
    until(&runtime, async || seen.lock().unwrap().len() == 2).await;
    seen.lock().unwrap().sort_unstable();
    assert_eq!(*seen.lock().unwrap(), [(node.id(), 2), (node.id(), 40)]);
    stop([node]).await;
    stop([watcher]).await;
}
