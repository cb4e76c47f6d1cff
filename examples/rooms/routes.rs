//! The HTTP routes. All of them are safe to retry, so a proxy may repeat any request on another instance.

use crate::App;
use crate::house::{Command, Refusal, Update};
use crate::relay::stream_of;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::{get, put};
use axum::{Json, Router};
use devts_nodes::page::Page;
use devts_nodes::streams::{LastEventId, Subscription};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fmt::Display;
use std::time::Duration;

const MAX_SECONDS: u64 = 24 * 3600;
const MAX_NAME: usize = 64;

type HttpResult<T = ()> = Result<T, (StatusCode, String)>;

pub(crate) fn router(app: App, page_token: &str) -> Router {
    let page = Page::new(app.house.node()).queues(app.services.queues().clone()).streams(app.streams.clone());
    Router::new()
        .route("/", get(Html(include_str!("page.html"))))
        .route("/rooms/{room}", put(open).get(show))
        .route("/rooms/{room}/bids/{id}", put(bid))
        .route("/rooms/{room}/events", get(events))
        .route("/ready", get(async |State(app): State<App>| app.process.can_serve().map_err(unavailable)))
        .nest_service("/cluster", page.token(page_token).router())
        .with_state(app)
}

#[derive(Deserialize)]
struct Opening {
    seconds: u64,
}

async fn open(State(app): State<App>, Path(room): Path<String>, Json(opening): Json<Opening>) -> HttpResult {
    check_name("room", &room)?;
    if !(1..=MAX_SECONDS).contains(&opening.seconds) {
        return Err((StatusCode::BAD_REQUEST, format!("An auction lasts 1 to {MAX_SECONDS} seconds.")));
    }
    apply(&app, Command::Open { room, duration: Duration::from_secs(opening.seconds) }).await
}

#[derive(Deserialize)]
struct Offer {
    bidder: String,
    amount: u32,
}

/// The client chooses the id, and repeats it in a retry.
async fn bid(
    State(app): State<App>,
    Path((room, id)): Path<(String, String)>,
    Json(Offer { bidder, amount }): Json<Offer>,
) -> HttpResult {
    check_name("bid id", &id)?;
    check_name("name", &bidder)?;
    apply(&app, Command::Bid { room, id, bidder, amount }).await
}

/// Returns a room, and the cursor from which to follow it.
async fn show(State(app): State<App>, Path(room): Path<String>) -> HttpResult<Json<Value>> {
    // The cursor is taken first. An update can then be both in the room and in the stream, but never in
    // neither.
    let cursor = app.streams.cursor().await.map_err(unavailable)?;
    let now = app.house.time().await.map_err(unavailable)?;
    let shown = app.house.read(move |house| {
        let room = house.rooms.get(&room)?;
        let seconds_left = room.closes_at.saturating_sub(now).as_secs_f64();
        Some(json!({ "cursor": cursor, "bids": room.bids, "closed": room.is_closed, "seconds_left": seconds_left }))
    });
    shown.await.map_err(unavailable)?.map(Json).ok_or_else(|| refuse(Refusal::NoSuchRoom))
}

async fn events(
    State(app): State<App>,
    Path(room): Path<String>,
    after: LastEventId,
) -> Subscription<Update> {
    app.streams.subscribe(stream_of(&room), after)
}

async fn apply(app: &App, command: Command) -> HttpResult {
    app.house.apply(command).await.map_err(unavailable)?.map_err(refuse)
}

fn check_name(what: &str, name: &str) -> HttpResult {
    if name.trim().is_empty() || name.chars().count() > MAX_NAME {
        return Err((StatusCode::BAD_REQUEST, format!("A {what} has 1 to {MAX_NAME} characters.")));
    }
    Ok(())
}

fn refuse(refusal: Refusal) -> (StatusCode, String) {
    match refusal {
        Refusal::NoSuchRoom => (StatusCode::NOT_FOUND, "There is no such room.".into()),
        Refusal::Closed => (StatusCode::CONFLICT, "The auction has closed.".into()),
        Refusal::TooLow { highest } => (StatusCode::CONFLICT, format!("Bid more than {highest}.")),
        Refusal::Busy => unavailable("Too many updates are waiting. Retry in a moment."),
        Refusal::Full => (StatusCode::INSUFFICIENT_STORAGE, "The house is full.".into()),
    }
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
