//! Tests that trace context follows messages between nodes and work within a node.

use devts::handlers::{Deferred, Reply};
use devts::rt::Runtime;
use devts::{Context, Event, Node, NodeHandle, Result};
use devts_fixtures::SECOND;
use devts_fixtures::traces::{Filter, INFO, http_request, is_in, simulate, turns};
use opentelemetry_sdk::trace::SpanData;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tracing::Instrument;

/// An event whose handler records an application span with the given name.
#[derive(Serialize, Deserialize, Event)]
#[event("test.mark", reply = ())]
struct Mark(String);

/// A request whose reply is deferred until [`Marker::release`].
#[derive(Serialize, Deserialize, Event)]
#[event("test.wait", reply = ())]
struct Wait;

fn mark(name: &str) -> Mark {
    Mark(name.into())
}

fn record(name: &str) {
    tracing::info_span!(target: "myapp", "mark", otel.name = name).in_scope(|| {});
}

fn find<'a>(spans: &'a [SpanData], name: &str) -> &'a SpanData {
    spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("no span {name:?} was exported"))
}

#[derive(Default)]
struct Marker {
    waiting: Vec<Reply<()>>,
}

#[devts::node("marker")]
impl Node for Marker {
    #[on]
    fn mark(&mut self, Mark(name): Mark) {
        record(&name);
    }

    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }

    #[restore]
    fn restore(&mut self, _: u8) {}

    #[on]
    fn wait(&mut self, _: Wait, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, later) = cx.defer();
        self.waiting.push(reply);
        later
    }
}

impl Marker {
    fn release(&mut self, cx: &mut Context<Self>) {
        for reply in self.waiting.drain(..) {
            reply.in_span(|| cx.emit(mark("deferred"))).unwrap();
            reply.send(());
        }
    }
}

async fn pair([first, second, _]: [Arc<dyn Runtime>; 3]) -> Result<[NodeHandle<Marker>; 2]> {
    let first = devts::join((), Marker::default()).runtime(first).await?;
    let second = devts::join(first.address(), Marker::default()).runtime(second).must_join().await?;
    Ok([first, second])
}

/// Records a mark from each way of doing work on a node, and returns the names of the marks.
async fn work(node: &NodeHandle<Marker>, peer: &NodeHandle<Marker>) -> Result<[&'static str; 9]> {
    node.request(peer.id(), mark("request")).await?;
    node.request(node.id(), mark("own request")).await?;
    node.send(peer.id(), mark("send")).await?;
    node.with(|_, cx| {
        let node = cx.handle();
        cx.spawn(async move { node.emit(mark("spawn")).await.unwrap() });
        let pause = cx.sleep(SECOND / 10);
        let future = async {
            pause.await;
            record("future of then");
        };
        cx.then(future, |_, cx, ()| cx.emit(mark("then")).unwrap());
        cx.emit(mark("with"))
    })
    .await??;
    node.call(|_, cx| {
        Box::pin(async move {
            cx.unblock(|| record("unblock")).await;
            cx.emit(mark("call"))
        })
    })
    .await??;
    Ok(["request", "own request", "send", "with", "spawn", "future of then", "then", "unblock", "call"])
}

#[test]
fn trace_and_tracestate_propagate_through_all_work_under_any_filter() {
    use Filter::{Global, PerLayer};
    for filter in [INFO, Global("warn,myapp=info"), Global("myapp=info"), PerLayer("warn,myapp=info")] {
        simulate(filter, async |machines, exported| {
            let [node, peer] = pair(machines).await?;
            let names = work(&node, &peer).instrument(http_request(7, "a=1,b=2")).await?;
            node.sleep(SECOND).await;
            let spans = exported.take();
            for name in names {
                let span = find(&spans, name);
                assert!(is_in(span, 7), "{name} with {filter:?}");
                assert_eq!(span.span_context.trace_state().header(), "a=1,b=2", "{name} with {filter:?}");
            }
            Ok(())
        });
    }
}

#[test]
fn messages_do_not_inherit_the_context_of_previous_ones() {
    simulate(INFO, async |machines, exported| {
        let [node, _peer] = pair(machines).await?;
        node.emit(mark("with state")).instrument(http_request(1, "a=1")).await?;
        node.emit(mark("without state")).instrument(http_request(2, "")).await?;
        node.emit(mark("without trace")).await?;
        node.sleep(SECOND).await;
        let spans = exported.take();
        assert!(is_in(find(&spans, "with state"), 1) && is_in(find(&spans, "without state"), 2));
        assert_eq!(find(&spans, "without state").span_context.trace_state().header(), "");
        assert!(!is_in(find(&spans, "without trace"), 2));
        Ok(())
    });
}

#[test]
fn oversized_tracestate_loses_only_its_last_entries() {
    simulate(INFO, async |machines, exported| {
        let [node, peer] = pair(machines).await?;
        let entries: Vec<String> = (0..12).map(|key| format!("k{key}={}", "v".repeat(200))).collect();
        node.request(peer.id(), mark("long")).instrument(http_request(1, &entries.join(","))).await?;
        assert_eq!(
            find(&exported.take(), "long").span_context.trace_state().header(),
            entries[..10].join(",")
        );
        Ok(())
    });
}

#[test]
fn timers_and_untraced_tasks_neither_join_a_trace_nor_keep_it_open() {
    simulate(INFO, async |machines, exported| {
        let [node, _peer] = pair(machines).await?;
        let start = node.with(|_, cx| {
            cx.every(SECOND / 2, |_, cx| cx.emit(mark("timer")).unwrap());
            let node = cx.handle();
            let forever = async move {
                node.emit(mark("task")).await.unwrap();
                std::future::pending().await
            };
            devts::traces::untraced(|| {
                cx.spawn(forever);
                cx.emit(mark("event"))
            })
        });
        start.instrument(http_request(1, "")).await??;
        node.sleep(SECOND).await;
        let spans = exported.take();
        assert!(is_in(find(&spans, "http"), 1));
        assert!(["timer", "task", "event"].iter().all(|name| !is_in(find(&spans, name), 1)));
        Ok(())
    });
}

#[test]
fn deferred_reply_keeps_its_span_open_and_resumes_its_own_trace() {
    simulate(INFO, async |machines, exported| {
        let [node, peer] = pair(machines).await?;
        let request = node.request(peer.id(), Wait).instrument(http_request(1, ""));
        let release = async {
            peer.sleep(SECOND).await;
            assert_eq!(turns(&exported.take(), "test.wait", 1), 0);
            peer.with(Marker::release).instrument(http_request(2, "")).await
        };
        let (answered, released) = futures_util::future::join(request, release).await;
        answered?;
        released?;
        node.sleep(SECOND).await;
        let spans = exported.take();
        assert_eq!(turns(&spans, "test.wait", 1), 1);
        assert!(is_in(find(&spans, "deferred"), 1));
        Ok(())
    });
}

/// Context events are logged like any other event, and previous versions rely on the `traceparent` coming
/// last.
#[test]
fn persisted_trace_context_has_a_stable_encoding_and_can_be_replayed() {
    simulate(INFO, async |[machine, ..], exported| {
        let start = || devts::join((), Marker::default()).data("data").runtime(machine.clone());
        let node = start().await?;
        node.emit(mark("stored")).include_self().instrument(http_request(1, "a=1")).await?;
        node.sleep(SECOND / 10).await;
        let spans = exported.take();
        let parent = find(&spans, "http").span_context.span_id();
        let traceparent = format!("\x3700-00000000000000000000000000000001-{parent}-01");
        let disk = machine.disk("data".as_ref())?;
        let files = disk.list()?.into_iter().filter_map(|name| disk.read(&name).ok());
        let stored: String = files.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect();
        let (_, after_pair) =
            stored.split_once(&format!("{traceparent}\x03a=1")).expect("the pair is stored");
        assert!(after_pair.contains(&traceparent));
        node.stop().await?;
        start().await?;
        Ok(())
    });
}
