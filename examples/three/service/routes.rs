//! The HTTP routes. Every action is a `POST` that checks the session, so a logout takes effect at once.

use super::chat::{self, Line};
use super::http::{HttpError, check_origin};
use super::jobs::{self, Mail};
use super::{App, Settings, live};
use axum::Router;
use axum::extract::State;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use devts_nodes::page::{Page, generate_token};
use devts_nodes::rate_limit::{ClientAddress, Decision, RateLimitLayer};
use futures_util::future::try_join_all;
use std::time::Duration;
use tower_sessions::cookie::time;
use tower_sessions::{Expiry, Session, SessionManagerLayer};

const MINUTE: Duration = Duration::from_secs(60);
const MAX_MAILS: usize = 60;

pub(super) fn router(app: App) -> Router {
    let sessions = SessionManagerLayer::new(app.services.sessions())
        .with_name("session")
        .with_secure(app.settings.is_https())
        .with_expiry(Expiry::OnInactivity(time::Duration::minutes(30)))
        .with_always_save(true);
    let page = Page::new(app.services.hub().node())
        .queues(app.services.queues().clone())
        .streams(app.streams.clone())
        .token(page_token(&app.settings));
    // A client chooses its name, and could otherwise fill the limiter for names with keys.
    let by_address = RateLimitLayer::new(app.services.rate_limiter("login by address", 30, MINUTE))
        .trusted_proxies(app.settings.proxies.clone());

    // A layer applies only to the routes above it.
    Router::new()
        .route("/me", get(me))
        .route("/login", post(log_in).route_layer(by_address))
        .route("/logout", post(log_out))
        .route("/say", post(say))
        .route("/mails", post(queue_mails))
        .route("/live", get(live::open))
        .layer(sessions)
        .layer(from_fn_with_state(app.settings.clone(), check_origin))
        .nest_service("/cluster", page.router())
        .with_state(app)
}

fn page_token(settings: &Settings) -> String {
    settings.page_token.clone().unwrap_or_else(|| {
        let token = generate_token();
        eprintln!("live page: {}/cluster?token={token}", settings.origins[0]);
        token
    })
}

/// Returns the user's name, or nothing if the user is logged out.
async fn me(session: Session) -> Result<impl IntoResponse, HttpError> {
    Ok(([(CACHE_CONTROL, "no-store")], session.get::<String>("user").await?.unwrap_or_default()))
}

async fn log_in(
    State(app): State<App>,
    client: ClientAddress,
    session: Session,
    name: String,
) -> Result<(), HttpError> {
    let name = validate("name", &name, 24)?;
    limit_rate(&app, "login", 5, name).await?;
    // A real service checks the user's credentials here, and refunds the permit if they are correct.
    log::info!("{name:?} logs in from {client}");
    // A new id prevents session fixation.
    session.cycle_id().await?;
    Ok(session.insert("user", name).await?)
}

async fn log_out(session: Session) -> Result<(), HttpError> {
    Ok(session.flush().await?)
}

async fn say(State(app): State<App>, session: Session, text: String) -> Result<(), HttpError> {
    let user = current_user(&session).await?;
    let text = validate("message", &text, 500)?.into();
    limit_rate(&app, "chat", 30, &user).await?;
    app.streams.append(chat::STREAM, Line { user, text, instance: app.settings.instance.clone() }).await?;
    Ok(())
}

/// Responds once the mails are durable on a quorum. After an error, some of them may be in the queue.
async fn queue_mails(State(app): State<App>, session: Session, count: String) -> Result<(), HttpError> {
    let user = current_user(&session).await?;
    let count = count.parse().ok().filter(|count| (1..=MAX_MAILS).contains(count));
    let count = count.ok_or_else(|| HttpError::BadRequest(format!("Queue 1 to {MAX_MAILS} mails.")))?;
    limit_rate(&app, "mail", 10, &user).await?;
    let mails = jobs::mails(&app.services);
    try_join_all((0..count).map(|_| mails.push(Mail { to: user.clone() }).into_future())).await?;
    Ok(())
}

async fn current_user(session: &Session) -> Result<String, HttpError> {
    session.get("user").await?.ok_or(HttpError::LoggedOut)
}

/// Counts the requests of a user, on all instances together.
async fn limit_rate(app: &App, action: &str, per_minute: u32, key: &str) -> Result<(), HttpError> {
    match app.services.rate_limiter(action, per_minute, MINUTE).check(key).await? {
        Decision::Allowed { .. } => Ok(()),
        Decision::Denied { retry_after } => Err(HttpError::RateLimited { retry_after }),
    }
}

/// Returns the text without surrounding whitespace, if it is a single line of up to `max` characters.
fn validate<'a>(what: &str, text: &'a str, max: usize) -> Result<&'a str, HttpError> {
    let text = text.trim();
    if text.is_empty() || text.chars().count() > max || text.contains(char::is_control) {
        return Err(HttpError::BadRequest(format!("A {what} is one line of 1 to {max} characters.")));
    }
    Ok(text)
}
