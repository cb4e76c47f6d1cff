//! Tests trace propagation through `Kv`, `Store`, topics and jobs.
//!
//! The propagator is global, so these tests are a separate binary.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use devts::Result;
use devts::rt::Runtime;
use devts_fixtures::SECOND;
use devts_fixtures::traces::{Filter, INFO, http_request, is_in, simulate, turns};
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{Hub, HubHandle, Kv, KvHandle, RemoteKv};
use futures_util::future::try_join_all;
use opentelemetry::trace::SpanId;
use opentelemetry_sdk::trace::SpanData;
use std::path::Path;
use std::sync::Arc;
use tracing::Instrument;

#[test]
fn kv_writes_continue_the_trace_on_other_nodes() {
    simulate(INFO, async |[first, second, _], exported| {
        let kv = KvHandle::from(devts::join((), Kv::default()).runtime(first).await?);
        let peer = devts::join(kv.node().address(), Kv::default()).runtime(second).must_join().await?;
        kv.put("a", "1").instrument(http_request(1, "")).await?;
        kv.delete("a").everywhere().instrument(http_request(2, "")).await?;
        RemoteKv::new(kv.node(), peer.id()).put("b", "1").instrument(http_request(3, "")).await?;
        peer.sleep(SECOND).await;
        let spans = exported.take();
        assert_eq!([1, 2, 3].map(|trace| turns(&spans, "kv.write", trace)), [1, 1, 1]);
        Ok(())
    });
}

async fn stores(machines: [Arc<dyn Runtime>; 3]) -> Result<Vec<StoreHandle>> {
    let joining = machines.into_iter().zip(1..).map(async |(machine, number)| {
        let store = Store::on(machine.disk(Path::new("store"))?);
        let builder = devts::join("n1:2233,n2:2233,n3:2233", store).bind(format!("n{number}:2233"));
        Ok(StoreHandle::from(builder.expect(3).runtime(machine).await?))
    });
    try_join_all(joining).await
}

#[test]
fn idle_store_with_a_lease_exports_no_spans() {
    simulate(INFO, async |machines, exported| {
        let start = async {
            let stores = stores(machines).await?;
            stores[0].lease("job").spawn(async |_lease| std::future::pending().await);
            stores[0].put("a", "1").await?;
            Result::<_>::Ok(stores)
        };
        let stores = start.instrument(http_request(1, "")).await?;
        stores[0].node().sleep(SECOND).await;
        assert!(exported.take().iter().any(|span| span.name == "http"), "a task keeps the span open");
        stores[0].node().sleep(30 * SECOND).await;
        assert_eq!(exported.take().len(), 0);
        Ok(())
    });
}

#[test]
fn store_write_is_traced_to_the_leader_but_not_through_replication() {
    simulate(INFO, async |machines, exported| {
        let stores = stores(machines).await?;
        stores[0].put("a", "0").await?;
        for store in &stores {
            store.put("a", "1").into_future().instrument(http_request(1, "")).await?;
        }
        stores[0].node().sleep(SECOND).await;
        let spans = exported.take();
        assert_eq!(turns(&spans, "raft-store.ask", 1) + turns(&spans, "raft-store.propose-in-term", 1), 3);
        assert_eq!(turns(&spans, "raft-store.raft", 1), 0);
        assert!(spans.iter().all(|span| is_in(span, 1)));
        Ok(())
    });
}

fn named<'a>(spans: &'a [SpanData], name: &str) -> Vec<&'a SpanData> {
    spans.iter().filter(|span| span.name == name).collect()
}

fn field(span: &SpanData, name: &str) -> String {
    span.attributes.iter().find(|field| field.key.as_str() == name).unwrap().value.to_string()
}

fn is_root(span: &SpanData) -> bool {
    span.parent_span_id == SpanId::INVALID
}

/// Stands for what the application does in a handler.
async fn handle() {
    drop(tracing::info_span!(target: "myapp", "handle"));
}

/// The last two hide the spans of devts, which must not break a trace.
const FILTERS: [Filter; 3] = [INFO, Filter::Global("warn,myapp=info"), Filter::PerLayer("warn,myapp=info")];

#[test]
fn subscribers_on_all_instances_continue_the_trace_of_each_message() {
    for filter in FILTERS {
        simulate(filter, async |[first, second, _], exported| {
            let hub = HubHandle::from(devts::join((), Hub::default()).runtime(first).await?);
            let peer = devts::join(hub.node().address(), Hub::default()).runtime(second).must_join().await?;
            let subscriptions = [&hub, &peer.into()].map(|hub| hub.subscribe::<u8>("room"));
            hub.node().sleep(SECOND).await;
            hub.publish("room", 1).instrument(http_request(1, "vendor=a")).await?;
            hub.publish("room", 2).instrument(http_request(2, "")).await?;
            hub.publish("room", 3).await?;
            for mut lines in subscriptions {
                let socket = async {
                    for _ in 0..3 {
                        lines.next().await;
                        lines.span().instrument(handle()).await;
                    }
                };
                socket.instrument(http_request(9, "")).await;
                let spans = exported.take();
                let handled = named(&spans, "handle");
                assert!(is_in(handled[0], 1) && is_in(handled[1], 2), "{filter:?}");
                assert!(!is_in(handled[2], 1) && !is_in(handled[2], 2), "{filter:?}");
                assert_eq!(handled[0].span_context.trace_state().header(), "vendor=a");
                assert_eq!(field(named(&spans, "message")[0], "topic"), "room");
                assert!(named(&spans, "message").iter().all(|span| !is_in(span, 9)), "{filter:?}");
            }
            Ok(())
        });
    }
}

#[test]
fn work_of_a_lease_is_not_one_endless_trace() {
    simulate(INFO, async |machines, exported| {
        let stores = stores(machines).await?;
        let node = stores[0].node().clone();
        let work = async move |_lease| {
            node.sleep(20 * SECOND).await;
            handle().await;
            Ok(())
        };
        http_request(1, "").in_scope(|| stores[0].lease("outbox").spawn(work));
        stores[0].node().sleep(30 * SECOND).await;
        let spans = exported.take();
        assert_eq!(spans.iter().map(|span| &*span.name).collect::<Vec<_>>(), ["http", "handle"]);
        assert!(is_root(&spans[1]));
        Ok(())
    });
}

/// Starts a store with queues on one machine.
async fn queues(machine: Arc<dyn Runtime>) -> Result<QueuesHandle> {
    let store = Store::on(machine.disk(Path::new("store"))?).machine::<Queues>();
    Ok(StoreHandle::from(devts::join((), store).expect(1).runtime(machine).await?).into())
}

#[test]
fn each_attempt_of_a_job_continues_the_trace_of_its_push() {
    for filter in FILTERS {
        simulate(filter, async |[machine, ..], exported| {
            let queues = queues(machine).await?;
            let mails = queues.queue::<u32>("mail");
            let id = mails.push(1).into_future().instrument(http_request(1, "vendor=a")).await?.id;
            mails.push_all([0, 0]).into_future().instrument(http_request(2, "")).await?;
            mails.workers_with(1, async |failures, attempt| {
                handle().await;
                if attempt.number > failures { Ok(()) } else { Err(devts::Error::msg("refused")) }
            });
            queues.store().node().sleep(5 * SECOND).await;

            let spans = exported.take();
            let handled = named(&spans, "handle");
            let count = |trace| handled.iter().filter(|span| is_in(span, trace)).count();
            assert_eq!([count(1), count(2)], [2, 2], "{filter:?}");
            let request = named(&spans, "http")[0].span_context.span_id();
            let attempts = named(&spans, "job").into_iter().filter(|span| span.parent_span_id == request);
            let describe = |span: &SpanData| {
                assert_eq!(span.span_context.trace_state().header(), "vendor=a");
                ["queue", "id", "attempt"].map(|name| field(span, name)).join(" ")
            };
            let expected = [1, 2].map(|attempt| format!("mail {id} {attempt}"));
            assert_eq!(attempts.map(describe).collect::<Vec<_>>(), expected);
            Ok(())
        });
    }
}

#[test]
fn workers_and_their_jobs_stay_out_of_the_span_that_started_them() {
    simulate(INFO, async |[machine, ..], exported| {
        let queues = queues(machine).await?;
        let mails = queues.queue::<()>("mail");
        http_request(1, "").in_scope(|| mails.workers(1, async |()| handle().await));
        assert_eq!(exported.take().len(), 1, "a task keeps the span open");
        mails.push(()).await?;
        queues.store().node().sleep(30 * SECOND).await;
        let spans = exported.take();
        assert_eq!(spans.iter().map(|span| &*span.name).collect::<Vec<_>>(), ["handle", "job"]);
        assert!(is_root(&spans[1]) && spans[0].parent_span_id == spans[1].span_context.span_id());
        Ok(())
    });
}

#[test]
fn job_that_reschedules_itself_starts_a_new_trace_but_its_other_jobs_do_not() {
    simulate(INFO, async |[machine, ..], exported| {
        let queues = queues(machine).await?;
        let polls = queues.queue::<bool>("polls");
        let mails = queues.queue::<()>("mail");
        mails.workers(1, async |()| ());
        let own_queue = polls.clone();
        polls.workers(1, async move |is_first| {
            if is_first {
                own_queue.push(false).await?;
                mails.push(()).delay(SECOND).await?;
                own_queue.push(false).delay(2 * SECOND).await?;
            }
            Result::Ok(())
        });
        polls.push(true).into_future().instrument(http_request(1, "")).await?;
        queues.store().node().sleep(5 * SECOND).await;
        let spans = exported.take();
        let attempts = named(&spans, "job");
        assert_eq!(attempts.iter().map(|span| is_in(span, 1)).collect::<Vec<_>>(), [true, true, true, false]);
        assert!(is_root(attempts[3]));
        Ok(())
    });
}

#[test]
fn blocking_handler_continues_the_trace_of_the_push() {
    simulate(INFO, async |[machine, ..], exported| {
        let queues = queues(machine).await?;
        let images = queues.queue::<()>("images");
        images.blocking_workers(1, |()| drop(tracing::info_span!(target: "myapp", "handle")));
        images.push(()).into_future().instrument(http_request(1, "")).await?;
        queues.store().node().sleep(SECOND).await;
        assert!(is_in(named(&exported.take(), "handle")[0], 1));
        Ok(())
    });
}

#[test]
fn large_tracestate_does_not_take_the_capacity_of_a_queue() {
    simulate(INFO, async |[machine, ..], exported| {
        let queues = queues(machine).await?;
        let mails = queues.queue::<()>("mail");
        let entries: Vec<String> = (0..9).map(|vendor| format!("v{vendor}={}", "x".repeat(200))).collect();
        mails.push(()).into_future().instrument(http_request(1, &entries.join(","))).await?;
        assert!(mails.stats().await?.bytes < 1200);
        mails.workers(1, async |()| ());
        queues.store().node().sleep(SECOND).await;
        let spans = exported.take();
        assert!(is_in(named(&spans, "job")[0], 1));
        assert_eq!(named(&spans, "job")[0].span_context.trace_state().header(), entries[..2].join(","));
        Ok(())
    });
}

#[test]
fn each_attempt_of_a_scheduled_run_has_a_root_span() {
    simulate(INFO, async |machines, exported| {
        let stores = stores(machines).await?;
        let schedule = stores[0].lease("report").schedule("* * * * *", "UTC")?.retries(1);
        let work = async |_lease, _due| {
            handle().await;
            Err(devts::Error::msg("refused"))
        };
        http_request(1, "").in_scope(|| schedule.spawn(work));
        stores[0].node().sleep(70 * SECOND).await;
        let spans = exported.take();
        let names: Vec<&str> = spans.iter().map(|span| &*span.name).take(5).collect();
        assert_eq!(names, ["http", "handle", "run", "handle", "run"]);
        for (at, attempt) in [(2, "1"), (4, "2")] {
            assert!(is_root(&spans[at]) && spans[at - 1].parent_span_id == spans[at].span_context.span_id());
            assert_eq!([field(&spans[at], "lease"), field(&spans[at], "attempt")], ["report", attempt]);
            assert_eq!(field(&spans[at], "due"), field(&spans[2], "due"));
        }
        Ok(())
    });
}
