//! The section about streams: the number, size and age of their retained messages.

use super::{HttpError, Page, unavailable};
use crate::streams::{StreamStats, Streams};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};

const HTML: &str = include_str!("streams.html");

impl Page {
    /// Also shows the [streams](crate::streams). Visitors see their names, but not their messages.
    ///
    /// ```no_run
    /// # fn example(streams: devts_nodes::streams::Streams) {
    /// let page = devts_nodes::page::Page::new(streams.store().node()).streams(streams.clone());
    /// let application: axum::Router = axum::Router::new().nest_service("/cluster", page.router());
    /// # }
    /// ```
    pub fn streams(mut self, streams: Streams) -> Page {
        self.streams = Some(streams);
        self
    }
}

/// Returns the markup of the section, with its script.
pub(super) fn section(page: &Page) -> &'static str {
    if page.streams.is_some() { HTML } else { "" }
}

/// Returns the routes of the section. The caller adds the check of the token.
pub(super) fn routes() -> Router<Page> {
    Router::new().route("/page/streams", get(list))
}

async fn list(State(page): State<Page>) -> Result<Json<Vec<StreamStats>>, HttpError> {
    let streams =
        page.streams.ok_or_else(|| HttpError(StatusCode::NOT_FOUND, "this page shows no streams".into()))?;
    // The list is a local read, which an instance without a quorum would present as current.
    streams.store().read(|_| ()).await.map_err(unavailable)?;
    Ok(Json(streams.list(None).await.map_err(unavailable)?))
}
