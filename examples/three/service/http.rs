//! HTTP plumbing that any service needs: error responses, the `Origin` check and a content security policy.

use super::Settings;
use axum::extract::{Request, State};
use axum::http::header::{ORIGIN, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use devts_nodes::HubError;
use devts_nodes::queue::QueueError;
use devts_nodes::store::StoreError;
use devts_nodes::streams::StreamError;
use std::sync::Arc;
use std::time::Duration;

pub(super) enum HttpError {
    BadRequest(String),
    LoggedOut,
    RateLimited { retry_after: Duration },
    Unavailable(devts::Error),
}

impl<E: Into<devts::Error>> From<E> for HttpError {
    fn from(error: E) -> HttpError {
        HttpError::Unavailable(error.into())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        match self {
            HttpError::BadRequest(text) => (StatusCode::BAD_REQUEST, text).into_response(),
            HttpError::LoggedOut => (StatusCode::UNAUTHORIZED, "Log in first.").into_response(),
            HttpError::RateLimited { retry_after } => {
                let seconds = retry_after.as_millis().div_ceil(1000).to_string();
                let text = format!("Too many requests. Retry in {seconds} s.");
                (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, seconds)], text).into_response()
            }
            HttpError::Unavailable(error) => {
                // The details are for operators, and not for clients.
                log::warn!("a request failed: {error}");
                let text = match lacks_responses(&error) {
                    true => "Too few instances have responded.",
                    false => "This is unavailable at the moment.",
                };
                (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
            }
        }
    }
}

/// Returns whether the chat, the queue or the rate limiter has failed because too few instances responded.
fn lacks_responses(error: &devts::Error) -> bool {
    use StoreError::{NoMajority, Unknown};
    matches!(error.downcast_ref(), Some(StreamError::Store(NoMajority | Unknown)))
        || matches!(error.downcast_ref(), Some(QueueError::Store(NoMajority | Unknown)))
        || matches!(error.downcast_ref(), Some(HubError::Unavailable(_)))
}

/// Refuses requests from the pages of other origins, which could otherwise act with the user's cookie.
///
/// Browsers send `Origin` with every `POST` and every WebSocket handshake. The cookie's `SameSite` attribute
/// is not enough, because other ports and sibling subdomains count as the same site. The header is compared
/// with the settings instead of with `Host`, which a proxy may rewrite.
pub(super) async fn check_origin(
    State(settings): State<Arc<Settings>>,
    request: Request,
    next: Next,
) -> Response {
    match request.headers().get(ORIGIN) {
        Some(origin) if !settings.origins.iter().any(|allowed| origin == allowed) => {
            (StatusCode::FORBIDDEN, "This request comes from another origin.").into_response()
        }
        _ => next.run(request).await,
    }
}

/// Returns a policy under which the page runs only its own scripts, and other sites cannot frame it.
pub(super) fn content_security_policy(settings: &Settings) -> devts::Result<HeaderValue> {
    let ancestors = match &settings.frame_ancestors[..] {
        [] => "'none'".into(),
        origins => origins.join(" "),
    };
    Ok(format!("default-src 'self'; img-src data:; base-uri 'none'; frame-ancestors {ancestors}").parse()?)
}
