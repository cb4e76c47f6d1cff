//! Tests the events and spans that a `tracing` subscriber sees, and traces that span several nodes. The
//! subscriber is global, so these tests are a separate binary.

#![allow(clippy::disallowed_types, reason = "OpenTelemetry writes headers into a `HashMap`")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use devts::{Event, Node, block_on};
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{TraceContextExt, TraceId, TracerProvider};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io::{Result, Write};
use std::sync::{Mutex, Once};
use std::time::Duration;
use tracing::{Instrument, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

static TEXT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Text;

impl Write for Text {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        TEXT.lock().unwrap().write(bytes)
    }
    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Installs a global subscriber, as an application with OpenTelemetry would.
fn subscribe() {
    static SUBSCRIBED: Once = Once::new();
    SUBSCRIBED.call_once(|| {
        let text = tracing_subscriber::fmt::layer().with_ansi(false).with_span_events(FmtSpan::CLOSE);
        let tracer = SdkTracerProvider::builder().build().tracer("test");
        let spans = tracing_opentelemetry::layer().with_tracer(tracer);
        tracing_subscriber::registry().with(text.with_writer(|| Text)).with(spans).init();
        devts::traces::propagate_traces(
            |span| {
                let mut headers = HashMap::new();
                TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
                headers.remove("traceparent")
            },
            |span, traceparent| {
                let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
                span.set_parent(TraceContextPropagator::new().extract(&headers)).unwrap();
            },
        );
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.ask", reply = ())]
struct Ask;

struct Logging;

#[devts::node("logging")]
impl Node for Logging {
    #[on]
    fn ask(&mut self, _: Ask) {
        log::info!("handled");
    }
}

#[test]
fn log_lines_become_events_and_handlers_and_requests_have_spans() {
    subscribe();
    let nodes = block_on(async {
        let one = devts::join((), Logging).await.unwrap();
        let two = devts::join(one.address(), Logging);
        let two = two.must_join().await.unwrap();
        one.request(two.id(), Ask).await.unwrap();
        two.request(one.id(), Ask).await.unwrap();
        let ids = [one.id(), two.id()];
        two.stop().await.unwrap();
        one.stop().await.unwrap();
        devts::Result::Ok(ids)
    });
    let nodes = nodes.unwrap();
    let text = String::from_utf8(TEXT.lock().unwrap().clone()).unwrap();
    let has = |start: &str, end: &str| text.lines().any(|line| line.contains(start) && line.contains(end));
    for (from, to) in [(nodes[0], nodes[1]), (nodes[1], nodes[0])] {
        let turn = format!("INFO turn{{event=\"test.ask\" from={from} node={to}}}: ");
        let request = format!("INFO request{{event=\"test.ask\" to={to} node={from}}}: ");
        assert!(has(&turn, "tracing: handled"), "{text}");
        assert!(has(&turn, "close time.busy=") && has(&request, "close time.busy="), "{text}");
    }
    assert!(has("INFO devts: node ", ": cluster port 127.0.0.1:"), "{text}");
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.poll", background)]
struct Poll;

struct Polled;

#[devts::node("polled")]
impl Node for Polled {
    #[on]
    fn poll(&mut self, _: Poll) {}
}

#[test]
fn background_events_have_debug_spans_outside_of_a_trace() {
    subscribe();
    let outcome = block_on(async {
        let node = devts::join((), Polled).await?;
        node.send(node.id(), Poll).await?;
        // This subscriber enables `DEBUG`, so even this request starts a trace, which its handler continues.
        node.request(node.id(), Poll).await?;
        node.request(node.id(), Poll).instrument(tracing::info_span!("work")).await?;
        Ok(node.stop().await?)
    });
    devts::Result::unwrap(outcome);
    let text = String::from_utf8(TEXT.lock().unwrap().clone()).unwrap();
    for (span, count) in [("DEBUG turn", 1), ("DEBUG request", 1), ("INFO work:request", 1), ("INFO turn", 2)]
    {
        assert_eq!(text.matches(&format!("{span}{{event=\"test.poll\"")).count(), count, "{span} in {text}");
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.done")]
struct Done;

/// An event that exceeds the size limit.
#[derive(Serialize, Deserialize, Event)]
#[event("test.large")]
struct Large(devts::Bytes);

fn trace_of(span: &Span) -> TraceId {
    span.context().span().span_context().trace_id()
}

/// The trace ids that the handlers ran under.
static TRACES: Mutex<Vec<TraceId>> = Mutex::new(Vec::new());

fn note_trace() {
    TRACES.lock().unwrap().push(trace_of(&Span::current()));
}

struct Traced;

#[devts::node("traced")]
impl Node for Traced {
    #[on]
    fn ask(&mut self, _: Ask) {
        note_trace();
    }

    #[on]
    fn done(&mut self, _: Done) {
        note_trace();
    }
}

#[test]
fn handlers_on_other_nodes_continue_the_trace() {
    subscribe();
    let outcome = block_on(async {
        let one = devts::join((), Traced).await?;
        let two = devts::join(one.address(), Traced).must_join().await?;
        let refused = async {
            let large = || Large(vec![0; 17 << 20].into());
            one.emit(large()).await.is_err() && one.send(two.id(), large()).await.is_err()
        };
        assert!(refused.instrument(tracing::info_span!("refused")).await);
        let work = tracing::info_span!("work");
        let messages = async {
            one.request(two.id(), Ask).await?;
            one.request(one.id(), Ask).await?;
            one.send(two.id(), Done).await?;
            one.emit(Done).include_self().await?;
            devts::Result::Ok(())
        };
        messages.instrument(work.clone()).await?;
        while TRACES.lock().unwrap().len() < 5 {
            one.sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(*TRACES.lock().unwrap(), [trace_of(&work); 5]);
        one.send(two.id(), Done).delivered().await?; // outside of the span
        two.stop().await?;
        assert_ne!(TRACES.lock().unwrap()[5], trace_of(&work));
        Ok(one.stop().await?)
    });
    outcome.unwrap();
}
