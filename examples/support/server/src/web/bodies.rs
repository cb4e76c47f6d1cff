//! Bounds the memory of requests and responses, and the time for which a request can stay incomplete.

use crate::budget::{Budget, Refusal, SMALL_BYTES};
use crate::connections::{Phase, Slot};
use axum::Router;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use hyper::body::{Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

type HttpResult = Result<Response, (StatusCode, String)>;

struct Budgets {
    requests: Budget,
    responses: Budget,
    max_body: usize,
}

pub(super) fn within_budgets(routes: Router, max_body: usize) -> Router {
    let budgets =
        Budgets { requests: Budget::new("requests"), responses: Budget::new("responses"), max_body };
    routes.layer(from_fn_with_state(Arc::new(budgets), handle))
}

async fn handle(State(budgets): State<Arc<Budgets>>, request: Request, next: Next) -> HttpResult {
    let (head, body) = request.into_parts();
    let received = budgets.requests.receive(body.into_data_stream(), budgets.max_body).await;
    let (body, _reservation) = received.map_err(|refusal| explain(refusal, budgets.max_body))?;
    let response = next.run(Request::from_parts(head, body.into())).await;
    // A body without a size is a stream, which produces only as much as the client reads.
    if response.body().size_hint().exact().is_none_or(|size| size <= SMALL_BYTES as u64) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let failed = |error| (StatusCode::INTERNAL_SERVER_ERROR, format!("the response has failed: {error}\n"));
    let body =
        budgets.responses.hold(to_bytes(body, usize::MAX).await.map_err(failed)?).ok_or_else(|| {
            let text =
                "the request was handled, but too many large responses are in flight to send its own\n";
            (StatusCode::SERVICE_UNAVAILABLE, text.into())
        })?;
    Ok(Response::from_parts(head, Body::from(body)))
}

fn explain(refusal: Refusal<axum::Error>, max_body: usize) -> (StatusCode, String) {
    match refusal {
        Refusal::TooLarge => {
            (StatusCode::PAYLOAD_TOO_LARGE, format!("the body is longer than {max_body} bytes\n"))
        }
        Refusal::Exhausted => {
            let text =
                "too many large requests are in flight. This one was not handled, and can be retried\n";
            (StatusCode::SERVICE_UNAVAILABLE, text.into())
        }
        Refusal::Failed(error) => (StatusCode::BAD_REQUEST, format!("the body is incomplete: {error}\n")),
    }
}

/// The body of a request. Its connection has a deadline while a handler waits for more of it.
pub(super) struct Arriving {
    pub(super) body: Incoming,
    pub(super) slot: Arc<Slot>,
}

impl HttpBody for Arriving {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.slot.enter(if frame.is_pending() { Phase::Receiving } else { Phase::Busy });
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
