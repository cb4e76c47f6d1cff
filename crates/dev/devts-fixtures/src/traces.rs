//! Runs a test in a simulated world, with a subscriber that records the exported spans.

#![allow(clippy::disallowed_types, reason = "OpenTelemetry writes headers into a `HashMap`")]

use devts::Result;
use devts::rt::Runtime;
use devts::sim::World;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{TraceId, TracerProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanProcessor};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;

/// Where the subscriber's filter applies.
#[derive(Clone, Copy, Debug)]
pub enum Filter {
    Global(&'static str),
    /// The filter applies only to the OpenTelemetry layer. Another layer enables all spans at `INFO`.
    PerLayer(&'static str),
}

pub const INFO: Filter = Filter::Global("info");

#[derive(Clone, Debug, Default)]
pub struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl Exported {
    /// Returns the spans that were closed since the previous call.
    pub fn take(&self) -> Vec<SpanData> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl SpanProcessor for Exported {
    fn on_start(&self, _: &mut opentelemetry_sdk::trace::Span, _: &opentelemetry::Context) {}

    fn on_end(&self, span: SpanData) {
        self.0.lock().unwrap().push(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

pub fn simulate(filter: Filter, test: impl AsyncFnOnce([Arc<dyn Runtime>; 3], Exported) -> Result) {
    // `tracing` caches callsite interest for the whole process, so only one subscriber may be active at a
    // time.
    static SERIAL: Mutex<()> = Mutex::new(());
    let _serial = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
    devts::traces::propagate_trace_context(
        |span, headers| TraceContextPropagator::new().inject_context(&span.context(), headers),
        |span, headers| span.set_parent(TraceContextPropagator::new().extract(headers)).unwrap(),
    );
    let exported = Exported::default();
    let provider = SdkTracerProvider::builder().with_span_processor(exported.clone()).build();
    let export = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let layers = match filter {
        Filter::Global(text) => export.and_then(text.parse::<Targets>().unwrap()).boxed(),
        Filter::PerLayer(text) => {
            let log = tracing_subscriber::fmt::layer().with_writer(std::io::sink);
            let export = export.with_filter(text.parse::<Targets>().unwrap());
            export.and_then(log.with_filter(LevelFilter::INFO)).boxed()
        }
    };
    let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(layers));
    let world = World::new(1);
    let machines = ["n1", "n2", "n3"].map(|name| Arc::new(world.machine(name)) as Arc<dyn Runtime>);
    world.block_on(test(machines, exported)).unwrap().unwrap();
}

/// Returns the span of an incoming HTTP request with the given trace id.
pub fn http_request(trace: u128, tracestate: &str) -> Span {
    let headers = HashMap::from([
        ("traceparent".to_owned(), format!("00-{trace:032x}-00000000000000aa-01")),
        ("tracestate".to_owned(), tracestate.to_owned()),
    ]);
    let span = tracing::info_span!(target: "myapp", "http");
    span.set_parent(TraceContextPropagator::new().extract(&headers)).unwrap();
    span
}

pub fn is_in(span: &SpanData, trace: u128) -> bool {
    span.span_context.trace_id() == TraceId::from(trace)
}

/// Counts the `turn` spans for `event` that belong to `trace`.
pub fn turns(spans: &[SpanData], event: &str, trace: u128) -> usize {
    let handles_event = |span: &SpanData| {
        span.attributes.iter().any(|field| field.key.as_str() == "event" && field.value.as_str() == event)
    };
    spans.iter().filter(|span| span.name == "turn" && handles_event(span) && is_in(span, trace)).count()
}
