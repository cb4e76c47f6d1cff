//! The routes that work before the nodes have joined. An instance waits for its peers for as long as that
//! takes, and must not look dead meanwhile.

use super::Settings;
use super::http::content_security_policy;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use devts::Process;
use devts::process::NotReady;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tower_service::Service;

/// How long a request waits for the start to complete.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const STARTING: (StatusCode, &str) =
    (StatusCode::SERVICE_UNAVAILABLE, "This instance is starting, and waits for the other instances.");

/// The routes that need the nodes, once those have joined.
type Started = watch::Receiver<Option<Router>>;

/// Serves the page and the probes, and passes all other requests to `started`.
pub(super) fn router(process: &Process, settings: &Settings, started: Started) -> devts::Result<Router> {
    let policy = [(CONTENT_SECURITY_POLICY, content_security_policy(settings)?)];
    let probe = |check: fn(&Process) -> Result<(), NotReady>| {
        let process = process.clone();
        get(async move |State(started): State<Started>| match check(&process) {
            _ if started.borrow().is_none() => STARTING.into_response(),
            Ok(()) => "ready".into_response(),
            Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason.to_string()).into_response(),
        })
    };
    Ok(Router::new()
        .route("/", get((policy, Html(include_str!("assets/app.html")))))
        .route("/app.css", get(([(CONTENT_TYPE, "text/css")], include_str!("assets/app.css"))))
        .route("/app.js", get(([(CONTENT_TYPE, "text/javascript")], include_str!("assets/app.js"))))
        // `/ready` is for the load balancer, and needs no quorum. `/ready/store` is for a script that
        // deploys.
        .route("/ready", probe(Process::can_serve))
        .route("/ready/store", probe(Process::ready))
        .fallback(forward)
        .with_state(started))
}

async fn forward(State(mut started): State<Started>, request: Request) -> Response {
    _ = timeout(START_TIMEOUT, started.wait_for(Option::is_some)).await;
    let Some(mut routes) = started.borrow().clone() else { return STARTING.into_response() };
    routes.call(request).await.into_response()
}
