//! Serves the live page of devts, with a panel for the counts and the kill button. The driver serves it, so
//! its address outlasts every instance.

use crate::progress::{self, Progress, Report};
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use devts::{Cluster, Error, Result, Tokio};
use devts_example_server::web::Server;
use devts_nodes::page::{Page, generate_token, require_token, same_site};

const PANEL: &str = include_str!("panel.html");
const MAX_PAGE_BYTES: usize = 1 << 20;

pub(crate) async fn listen(port: u16) -> Result<Server> {
    Server::bind(Tokio::current()?, format!("127.0.0.1:{port}")).await.map_err(|error| {
        Error::msg(format!("cannot serve the page: {error}. Omit the port to get a free one"))
    })
}

pub(crate) async fn serve(listener: Server, cluster: &Cluster, progress: Progress) -> Result {
    let token = generate_token();
    progress::print(format_args!("Live page: http://{}/?token={token}\n", listener.address()));
    let routes = Router::new()
        .route("/report", get(report))
        .route("/kill", post(kill).layer(from_fn(same_site)))
        .route_layer(from_fn_with_state(token.clone(), require_token))
        .with_state(progress)
        .merge(Page::new(cluster).token(token).router().layer(from_fn(insert_panel)));
    listener.serve(routes, std::future::pending()).await;
    Ok(())
}

async fn report(State(progress): State<Progress>) -> Json<Report> {
    Json(progress.report())
}

/// Requests a failover. Only one runs at a time, because the store needs two of its three instances.
async fn kill(State(progress): State<Progress>) -> StatusCode {
    let mut was_idle = false;
    progress.update(|report| was_idle = std::mem::take(&mut report.is_idle));
    if was_idle { StatusCode::ACCEPTED } else { StatusCode::CONFLICT }
}

/// The live page refuses to be shown in a frame, so the panel goes into its HTML instead.
async fn insert_panel(request: Request, next: Next) -> Response {
    if request.uri().path() != "/" {
        return next.run(request).await;
    }
    let (mut head, body) = next.run(request).await.into_parts();
    let Ok(html) = to_bytes(body, MAX_PAGE_BYTES).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    head.headers.remove(CONTENT_LENGTH);
    let html = String::from_utf8_lossy(&html).replacen("<main>", &format!("{PANEL}<main>"), 1);
    Response::from_parts(head, html.into())
}
