//! Carries the trace context of a push to the attempts of its job.

use super::header;
use super::report::JobId;
use devts::traces::{SpanKind, WorkSpan, current_context};

/// The longest context that is stored. It counts towards the capacity of the queue, and its `tracestate` can
/// come from a client. This fits the `traceparent` and the 512 bytes of `tracestate` that W3C requires.
const MAX_CONTEXT: usize = 568;

static JOB: SpanKind<3> = SpanKind::new("devts_nodes::queue", "job", ["queue", "id", "attempt"]);

/// Returns the context to store with a job that is being pushed.
pub(super) fn of_push() -> String {
    let mut context = current_context();
    // Drop whole entries of the `tracestate`, starting with the oldest ones at its end.
    while context.len() > MAX_CONTEXT {
        context.truncate(context.rfind(',').or(context.find(' ')).unwrap_or(0));
    }
    context
}

/// Creates the span of an attempt, from the stored payload of its job.
pub(super) fn attempt_span(queue: &str, id: JobId, attempt: u32, payload: &[u8]) -> WorkSpan {
    JOB.resume(&header::trace(payload), [&queue, &id, &attempt])
}
