//! Bounds the memory that the calls of the service `KV` take together. Only those can have large requests.

use super::refused;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use devts_example_server::budget::{Budget, MAX_REQUEST_BYTES, Refusal};
use devts_example_server::connections::REQUEST_TIMEOUT;
use devts_store::StoreError;
use http_body_util::{BodyExt, Full};
use std::future::ready;
use std::sync::Arc;
use tokio_stream::StreamExt;
use tonic::Status;
use tonic::service::Routes;

struct Budgets {
    requests: Budget,
    responses: Budget,
}

/// Applies to the services that `routes` already has. Their calls must not be streams.
pub(super) fn within_budgets(routes: Routes) -> Routes {
    let budgets = Budgets { requests: Budget::new("requests"), responses: Budget::new("responses") };
    let layer = from_fn_with_state(
        Arc::new(budgets),
        async |State(budgets): State<Arc<Budgets>>, request: Request, next: Next| {
            handle(&budgets, request, next).await.unwrap_or_else(Status::into_http)
        },
    );
    routes.into_axum_router().route_layer(layer).into()
}

async fn handle(budgets: &Budgets, request: Request, next: Next) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let chunks = body.into_data_stream().timeout(REQUEST_TIMEOUT).map(|chunk| match chunk {
        Ok(chunk) => chunk.map_err(|error| Status::from_error(error.into())),
        Err(_) => Err(Status::deadline_exceeded("the rest of the request has not arrived")),
    });
    let received = budgets.requests.receive(chunks, MAX_REQUEST_BYTES).await;
    let (body, _reservation) = received.map_err(|refusal| match refusal {
        Refusal::TooLarge => Status::invalid_argument("etcdserver: request is too large"),
        Refusal::Exhausted => refused(StoreError::Busy),
        Refusal::Failed(status) => status,
    })?;
    let (head, body) = next.run(Request::from_parts(head, body.into())).await.into_parts();
    let collected = body.collect().await.map_err(|error| Status::from_error(error.into()))?;
    // An error has its status in the head, and nothing else.
    let Some(trailers) = collected.trailers().cloned() else {
        return Ok(Response::from_parts(head, Body::empty()));
    };
    // Unlike `too many requests`, this error does not tell a client that its write has had no effect.
    let full = || Status::unavailable("too many large responses are in flight");
    let message = Full::new(budgets.responses.hold(collected.to_bytes()).ok_or_else(full)?);
    Ok(Response::from_parts(head, Body::new(message.with_trailers(ready(Some(Ok(trailers)))))))
}
